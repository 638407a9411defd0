package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/load"
)

const convertLong = `Prints services and timers of systemd as apps, and changes nothing. No agent is needed.
FILE is the name of an installed unit, such as web or web@eu, a .service or .timer file,
or - for the output of systemctl cat. Run it as root on the host of the units, so that it
can read their drop-ins and environment files. An enabled timer comes with its service.

Each line that has no equivalent is a comment above its app, and a line on standard
error. Values that look like passwords become secrets that you have to set, unless you
give --secrets. A lost protection and a password in an argument need --accept.

FILE may also be what ganglion compose takes.`

func convertCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "convert [FILE…]", Short: "Print units of systemd as HCL, and list what is left out", Long: convertLong,
		Example: "  ganglion convert web worker backup.timer > apps.hcl",
	}
	printAsHCL(c, cmd, load.Loader.WriteAsHCL)
	return cmd
}

// printAsHCL gives a command the flags of Compose projects, and makes it print the result of write.
func printAsHCL(c *cli, cmd *cobra.Command, write func(l load.Loader, out io.Writer, path string, showPasswords bool) error) {
	var secrets bool
	var source sourceFlags
	source.addTo(cmd)
	cmd.Flags().BoolVar(&secrets, "secrets", false, "also print values of the environment and of env files that look like secrets")

	cmd.RunE = func(cmd *cobra.Command, words []string) error {
		path, err := source.firstPath(cmd.Name(), words)
		if err != nil {
			return err
		}
		l := load.Loader{Stdin: c.stdin(), LookupEnv: c.env, Note: func(text string) { fmt.Fprintln(c.errs, text) }, Project: load.ProjectOptions(source.Project)}
		l.MemberName = func() string { return c.localMemberName(cmd.Context()) }
		return write(l, c.out, cmp.Or(path, "."), secrets)
	}
}

// memberNameTimeout limits the wait for an agent that convert can do without.
const memberNameTimeout = 5 * time.Second

// localMemberName returns the name that the agent of this machine has in its mesh, or "" if no such agent answers.
func (c *cli) localMemberName(ctx context.Context) string {
	if target, err := c.agentTarget(); err != nil || target.Remote() || c.sshDest != "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, memberNameTimeout)
	defer cancel()
	version, _ := c.mesh().Version(ctx) // without an answer, the name is empty
	return version.Host
}
