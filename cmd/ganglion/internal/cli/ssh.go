package cli

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/internal/login/sshroot"
)

// ssh returns the pool of ssh connections of this command. A connection is opened only at its first use.
func (c *cli) ssh() *sshroot.Pool {
	if c.sshPool != nil {
		return c.sshPool
	}
	c.sshPool = &sshroot.Pool{Notify: c.printHostNotice}
	if tty, ok := c.in.(*os.File); ok && c.interactive {
		c.sshPool.Ask = func(ctx context.Context, prompt string) (string, error) {
			c.showProgress("")
			typed, err := promptWithoutEcho(ctx, c, tty, func(t *term.Terminal) ([]byte, error) {
				line, err := t.ReadPassword(prompt)
				return []byte(line), err
			})
			if errors.Is(err, io.EOF) || errors.Is(err, errInterrupted) {
				err = context.Canceled
			}
			return string(typed), err
		}
	}
	return c.sshPool
}

// useSSHFlag makes this command call the agent of the host in --ssh, if that flag is given.
func (c *cli) useSSHFlag(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("ssh") {
		return nil
	}
	if c.login != "" {
		return usagef("--ssh and --login exclude each other")
	}
	if err := sshroot.CheckDestination(c.sshDest); err != nil {
		return usagef("--ssh: %w", err)
	}
	c.agent = c.ssh().Agent(c.sshDest)
	return nil
}

// sshHosts reads the mesh's ID and its hosts' ssh destinations from the user's saved credentials. The returned function
// lists those destinations, minus the excluded hosts. It is nil if "ganglion add" has saved none, or if the command does not
// use saved credentials.
func (c *cli) sshHosts(excludedHosts ...string) (meshID string, dests func() []string) {
	t, err := c.agentTarget()
	if err != nil || c.agent != nil || t.Addr != "" || t.Login == nil || len(t.Login.SSH) == 0 {
		return "", nil
	}
	if meshID, err = t.Login.MeshID(); err != nil { // the client reports this error when it connects
		return "", nil
	}
	return meshID, func() []string { return t.Login.Destinations(excludedHosts...) }
}

// sshTransportAsRoot returns a transport that reaches the agent's socket as root, through ssh to any host that the login knows.
// It returns nil if the login has no ssh destinations.
func (c *cli) sshTransportAsRoot(excludedHosts ...string) http.RoundTripper {
	meshID, dests := c.sshHosts(excludedHosts...)
	if dests == nil {
		return nil
	}
	return c.ssh().Transport(meshID, dests)
}
