package cli

import (
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func runCommand(c *cli) *cobra.Command {
	e := &execCmd{cli: c, verb: "run"}
	service := &runAppResolver{cli: c}
	var entrypoint string
	cmd := &cobra.Command{
		Use: "run [flags] APP[/COPY] [-- COMMAND…]", Short: "Run a one-off command in the setting of an app",
		Long: `Runs a command with the image or package, environment, secrets, files, volumes, user
and network of an app, as docker compose run does. The app need not be running. The
command works on the real data, and gets no traffic. It follows the entrypoint of an
image. Without COMMAND, the app's own command runs.

A service that the mesh lacks is read from the Compose file of this directory, or of
--file, whatever its profiles. It is declared without copies, and the missing services
that it depends on are started.

The command gets standard input, and a terminal if you use one. It ends when
ganglion run ends, and leaves only what it has written to volumes. Exit codes, rights
and the event app.exec are those of exec.`,
		Example: "  ganglion run web -- ./manage.py migrate\n  ganglion run -e DEBUG=1 web -- sh\n  ganglion run --entrypoint sh db",
		Args:    checkArgs(cobra.MinimumNArgs(1)),
	}

	flags := cmd.Flags()
	e.addFlags(cmd)
	service.addFlags(cmd)
	flags.BoolVarP(&e.stdin, "stdin", "i", true, "pass standard input on")
	flags.BoolVarP(&e.terminal, "tty", "t", false, "give the command a terminal (default: if input and output are one)")
	flags.BoolVarP(&e.noTerminal, "no-tty", "T", false, "give the command no terminal")
	flags.StringVar(&entrypoint, "entrypoint", "", "run this `PROGRAM` in place of the image's entrypoint; \"\" for none")
	flags.Bool("rm", true, "")
	_ = flags.MarkHidden("rm") // accepted because users of Docker type it; MarkHidden fails only for an unknown flag

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if strings.ContainsAny(args[0], ".:") {
			return usagef("run takes a declared app; to start one, use %s", suggestApplyCommand(args[:1]))
		}

		command := args[1:]
		if len(command) > 0 && command[0] == "--" {
			command = command[1:]
		} else if len(command) > 0 && strings.HasPrefix(command[0], "-") {
			return usagef("run %s: put flags before the app, and -- before the command: %s", textfile.QuoteArgForMessage(args[0]), cmd.UseLine())
		}
		if err := e.readEnv(); err != nil {
			return err
		}

		t, err := service.resolveApp(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		if flags.Changed("entrypoint") {
			e.start.Entrypoint = &entrypoint
		}

		if !flags.Changed("tty") {
			e.terminal = e.stdin && c.in == io.Reader(os.Stdin) && term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stdout.Fd()))
		}
		e.terminal = e.terminal && !e.noTerminal
		return e.run(cmd.Context(), t, command)
	}
	return cmd
}
