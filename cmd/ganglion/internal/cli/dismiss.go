package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

func dismissCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "dismiss APP | PROJECT", Short: "Dismiss notices about past events",
		Long: `Dismisses the notices that a copy may have lost writes and that a version was rolled
back, and the warning that a restore has failed. Troubles that still exist stay. The
events and the history are unchanged.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := c.resolveName(cmd.Context(), "dismiss", args[0], true)
		if err = s.requireWholeApp("dismiss", args[0], err); err != nil {
			return err
		}
		apps := s.apps
		if s.project == "" {
			apps = []string{s.app}
		}

		batch := c.mesh().NewBatch(s.project)
		for _, app := range apps {
			batch.Dismiss(app)
		}
		if err := batch.Commit(cmd.Context()); err != nil {
			return err
		}
		for _, app := range apps {
			fmt.Fprintf(c.out, "%s: notices about past events are dismissed\n", app)
		}
		return nil
	}
	return cmd
}
