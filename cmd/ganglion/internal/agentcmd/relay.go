//go:build linux

package agentcmd

import (
	"cmp"
	"fmt"
	"io"
	"net"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
)

// SocketRelayCommand returns the command that connects its standard streams to the socket of this host's agent.
// Clients run it through ssh.
func SocketRelayCommand(Process) *cobra.Command {
	return &cobra.Command{
		Use: "relay", Hidden: true, Short: "Connect standard input and output to the socket of the agent",
		RunE: func(cmd *cobra.Command, _ []string) error {
			// Ignore errors: the agent may still be running although its configuration file has since been damaged.
			inFile, _ := readConfigFile(defaultConfig, false)
			conn, err := net.Dial("unix", cmp.Or(inFile["socket"].text, client.DefaultSocket))
			if err != nil {
				return fmt.Errorf("its agent does not run (%w); see systemctl status ganglion", err)
			}
			defer conn.Close()

			ended := make(chan error, 2)
			pass := func(to io.Writer, from io.Reader) { // these goroutines are not joined: the process exits when either direction ends
				_, err := io.Copy(to, from)
				ended <- err
			}
			go pass(conn, cmd.InOrStdin())
			go pass(cmd.OutOrStdout(), conn)
			select {
			case err = <-ended:
			case <-cmd.Context().Done():
			}
			return err
		},
	}
}
