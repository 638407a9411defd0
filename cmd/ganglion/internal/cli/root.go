package cli

import (
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The groups of commands in the help text.
const (
	groupTry  = "try"
	groupHost = "host"
	groupApps = "apps"
	groupMesh = "mesh"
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
			if showVersion {
				fmt.Fprintln(c.out, c.versionText())
				return nil
			}
			return helpOrUnknown(cmd, args)
		},
	}
	// Not cobra's flag: its text needs a template, which enlarges the binary by 8 MB.
	root.Flags().BoolVarP(&showVersion, "version", "v", false, "print the version of this binary")
	root.SetFlagErrorFunc(c.flagError)
	root.AddGroup(
		&cobra.Group{ID: groupTry, Title: "Try it:"},
		&cobra.Group{ID: groupHost, Title: "This host:"},
		&cobra.Group{ID: groupApps, Title: "Apps:"},
		&cobra.Group{ID: groupMesh, Title: "The mesh:"},
	)
	add := func(group string, commands ...*cobra.Command) {
		for _, cmd := range commands {
			cmd.GroupID = group
			root.AddCommand(cmd)
		}
	}
	root.SuggestionsMinimumDistance = 2
	add(groupTry, demoCommand(c), devCommand(c))
	add(groupHost, agentCommand(c), onThisHost(c, initCommand(c)), onThisHost(c, joinCommand(c)), onThisHost(c, leaveCommand(c)))
	add(groupApps, withVars(c, applyCommand(c)), withVars(c, planCommand(c)), withVars(c, validateCommand(c)), fmtCommand(c), composeCommand(c), deleteCommand(c), statusCommand(c), endpointsCommand(c), servicesCommand(c), routesCommand(c),
		logsCommand(c), controlCommand(c, "stop"), controlCommand(c, "start"), controlCommand(c, "restart"), scaleCommand(c), execCommand(c), runCommand(c), cpCommand(c), moveCommand(c), volumeCommand(c), backupCommand(c), artifactCommand(c), imageCommand(c),
		historyCommand(c), showCommand(c), diffCommand(c), rollbackCommand(c), secretCommand(c), reflexCommand(c), liveCommand(c))
	add(groupMesh, uiCommand(c), topCommand(c), meshCommand(c), hostsCommand(c), peersCommand(c), eventsCommand(c), whyCommand(c), drainCommand(c),
		undrainCommand(c), rebootCommand(c), upgradeCommand(c), freezeCommand(c), thawCommand(c), removeCommand(c), tokenCommand(c), loginCommand(c), loginsCommand(c), logoutCommand(c), keysCommand(c), caCommand(c), certificateCommand(c), notifyCommand(c), snapshotCommand(c), recoverCommand(c), natsCommand(c), debugCommand(c))
	root.AddCommand(versionCommand(c), releaseCommand(c))
	addLoginFlag(c, root)
	addOtherTools(root)
	addCompletions(c, root)
	return root
}

// helpOrUnknown runs a command that only has sub-commands.
func helpOrUnknown(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cmd.Help()
	}
	return usagef("%s", unknownCommand(cmd, args[0]))
}

// unknownCommand is the line for a command that does not exist.
func unknownCommand(cmd *cobra.Command, name string) string {
	line := fmt.Sprintf("%s: unknown command %q; see %s --help", cmd.CommandPath(), name, cmd.CommandPath())
	if near := cmd.SuggestionsFor(name); len(near) > 0 {
		slices.SortStableFunc(near, func(a, b string) int { return intent.Distance(name, a) - intent.Distance(name, b) })
		line = fmt.Sprintf("%s: unknown command %q; did you mean %s?", cmd.CommandPath(), name, strings.Join(near, " or "))
	}
	return line
}

func versionCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "version", Short: "Print the version of this binary", Args: args(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		v := struct {
			Version string `json:"version"`
			Go      string `json:"go"`
			OS      string `json:"os"`
			Arch    string `json:"arch"`
		}{c.version, runtime.Version(), runtime.GOOS, runtime.GOARCH}
		if f.json() {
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
