package cli

import (
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func rootCommand(c *cli) *cobra.Command {
	var showVersion bool
	root := &cobra.Command{
		Use:   "ganglion",
		Short: "Run apps on your own hosts, with no central controller",
		Long: `Runs apps on your own hosts, restarts them and moves them, with no central controller.

Packages install the manual below /usr/share/doc/ganglion; guide.md is the first page.`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if showVersion && len(args) == 0 {
				fmt.Fprintln(c.out, c.versionText())
				return nil
			}
			return helpOrUnknown(cmd, args)
		},
	}
	// Define --version here: cobra's built-in flag uses a text template, which enlarges the binary by 8 MB.
	root.Flags().BoolVarP(&showVersion, "version", "v", false, "print the version of this binary")
	root.SetFlagErrorFunc(c.flagError)

	add := func(group string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: group, Title: group + ":"})
		for _, cmd := range commands {
			cmd.GroupID = group
			root.AddCommand(cmd)
		}
	}
	root.SuggestionsMinimumDistance = 2
	disableCommandSorting()

	add("Try it", demoCommand(c), devCommand(c))
	add("Deploy", withVarFlags(c, applyCommand(c)), withVarFlags(c, planCommand(c)), secretCommand(c), rollbackCommand(c), deleteCommand(c),
		withVarFlags(c, validateCommand(c)), fmtCommand(c), convertCommand(c), composeCommand(c), imageCommand(c), artifactCommand(c))
	add("Inspect", statusCommand(c), whyCommand(c), logsCommand(c), uiCommand(c), topCommand(c), eventsCommand(c),
		routesCommand(c), servicesCommand(c), endpointsCommand(c), showCommand(c), historyCommand(c), diffCommand(c), dismissCommand(c))
	add("Apps", stopStartRestartCommand(c, "restart"), stopStartRestartCommand(c, "stop"),
		stopStartRestartCommand(c, "start"), scaleCommand(c), execCommand(c), runCommand(c))
	add("Data", backupCommand(c), volumeCommand(c), cpCommand(c), moveCommand(c), snapshotCommand(c), recoverCommand(c))
	add("Hosts", addCommand(c), hostsCommand(c), rebootCommand(c), upgradeCommand(c), drainCommand(c), undrainCommand(c), removeCommand(c))
	add("This host", preferLocalAgent(c, initCommand(c)), preferLocalAgent(c, joinCommand(c)), preferLocalAgent(c, leaveCommand(c)), agentCommand(c))
	add("Access", tokenCommand(c), loginCommand(c), loginsCommand(c), logoutCommand(c), keysCommand(c), certificateCommand(c), caCommand(c))
	add("Automation", notifyCommand(c), reflexCommand(c), emitCommand(c), liveProgramsCommand(c), freezeAutomationCommand(c), thawAutomationCommand(c))
	add("The mesh", meshCommand(c), peersCommand(c), natsCommand(c), debugCommand(c), versionCommand(c))
	root.AddCommand(releaseCommand(c), relayCommand(c))

	addExamplesAndAliases(root)
	addLoginFlag(c, root)
	addForeignCommands(root)
	addCompletions(c, root)
	refuseRepeatedValues(root)
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		c.ownsProcesses.Store(slices.Contains([]string{"agent", "demo", "dev"}, cmd.Name()))
		if err := c.checkInput(cmd, args); err != nil {
			return err
		}
		return c.useSSHFlag(cmd)
	}
	return root
}

// helpOrUnknown is the RunE function of a command that only groups subcommands: it prints the help, or reports an unknown
// subcommand.
func helpOrUnknown(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cmd.Help()
	}
	return usagef("%s", unknownCommandText(cmd, args[0]))
}

// unknownCommandText returns the error message for an unknown command, with suggestions of similar ones.
func unknownCommandText(cmd *cobra.Command, name string) string {
	line := fmt.Sprintf("%s: unknown command %q; see %s --help", cmd.CommandPath(), name, cmd.CommandPath())
	if near := cmd.SuggestionsFor(name); len(near) > 0 {
		slices.SortStableFunc(near, func(a, b string) int { return syntax.Distance(name, a) - syntax.Distance(name, b) })
		line = fmt.Sprintf("%s: unknown command %q; did you mean %s?", cmd.CommandPath(), name, strings.Join(near, " or "))
	}
	return line
}

func versionCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "version", Short: "Print the version of this binary", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		v := struct {
			Version string `json:"version"`
			Go      string `json:"go"`
			OS      string `json:"os"`
			Arch    string `json:"arch"`
		}{c.version, runtime.Version(), runtime.GOOS, runtime.GOARCH}
		if f.isJSON() {
			return c.printJSON(v)
		}
		fmt.Fprintln(c.out, c.versionText())
		return nil
	}
	return cmd
}

func (c *cli) versionText() string {
	return fmt.Sprintf("ganglion %s (%s %s/%s)", c.version, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
