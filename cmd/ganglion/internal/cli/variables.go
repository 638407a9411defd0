package cli

import (
	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/load"
)

// withVarFlags adds --var and --var-file to a command that reads PATH.
func withVarFlags(c *cli, cmd *cobra.Command) *cobra.Command {
	var files, words []string
	cmd.Flags().StringArrayVar(&words, "var", nil, "set a variable of HCL or of a Go program: `NAME=VALUE`; may be repeated")
	cmd.Flags().StringArrayVar(&files, "var-file", nil, "read variables from `FILE`, with lines such as env = \"staging\"; may be repeated")
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		switch live, _ := cmd.Flags().GetBool("live"); { // ignore the error: not every command has --live
		case len(files)+len(words) == 0:
			return nil
		case live:
			return usagef("%s: a live program takes no variables, because the leader runs it; put the values into the program", cmd.Name())
		case len(args) == 0 && !cmd.Flags().Changed("file"):
			return usagef("%s: variables need a PATH that declares them", cmd.Name())
		}
		c.vars, err = load.Vars(files, words)
		return err
	}
	return cmd
}
