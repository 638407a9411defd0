package cli

import (
	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/dashboard/top"
)

func topCommand(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "top", Short: "Show the mesh live in this terminal",
		Long: `Shows the troubles of the mesh, its apps, its hosts and its events, until q.
Select a row with the arrow keys; l follows its output, w shows why it is so,
and r restarts it after a question. ? lists all keys.`,
		Args: checkArgs(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !c.interactive || !c.outIsTerminal {
				return usagef("top: it needs a terminal; over ssh say ssh -t, and in scripts use ganglion status -f")
			}
			if err := checkAgentInMesh(cmd.Context(), c.mesh()); err != nil {
				return err
			}
			defer c.bufferFailoverNotices()()
			return top.Run(cmd.Context(), c.mesh(), c.in, unchecked(c.out)) // it needs the terminal itself, for its size
		},
	}
}
