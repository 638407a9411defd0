package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/load"
)

const composeLong = `Prints the services of a Compose file as apps, and changes nothing. No agent is needed.
FILE may be a directory, or - for standard input. The default is the Compose file of
the current directory.

Everything that is left out is a comment above its app, and a line on standard error.
apply, plan and validate also take a Compose file as it is. Convert it to add what
Compose cannot say, such as reflexes.

Variables come from the environment, .env and env_file. Values from there that look
like passwords become secrets that you have to set, unless you give --secrets.`

// composeVerbs are the subcommands of docker compose that users may type after ganglion compose by habit.
var composeVerbs = []string{"up", "down", "ps", "logs", "build", "pull", "run", "exec", "start", "stop", "restart", "config", "convert"}

func composeCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "compose [FILE…]", Short: "Print a Compose file as HCL, and list what is left out", Long: composeLong,
		Example: "  ganglion compose compose.yaml > apps.hcl",
	}

	cmd.Args = func(cmd *cobra.Command, words []string) error {
		if len(words) > 0 && slices.Contains(composeVerbs, words[0]) && load.ComposeFileIn(words[0]) == "" {
			return usagef("ganglion compose has no command %q: %s", words[0], composeHint)
		}
		return nil
	}

	printAsHCL(c, cmd, load.Loader.WriteComposeAsHCL)
	return cmd
}

const composeHint = "ganglion apply FILE runs a Compose file, and ganglion compose FILE > apps.hcl converts it"
