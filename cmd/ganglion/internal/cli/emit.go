package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func emitCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "emit NAME", Short: "Emit an event that reflexes can listen for",
		Long: `Records the event user.NAME.HOST.emitted, where HOST is the host that takes the request.
A sense with events = ["user.NAME.>"] hears it on every host. On a host, no leader is
needed. A token must be able to write to the whole mesh.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := syntax.CheckName(args[0]); err != nil {
			return usagef("emit: %v", err)
		}
		emitted, err := c.mesh().Emit(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(emitted)
		}
		fmt.Fprintf(c.out, "emitted %s\n", emitted.Subject)
		return nil
	}
	return cmd
}
