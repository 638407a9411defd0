package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func liveProgramsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "live", Short: "Inspect and control live programs, which follow the mesh",
		Args: cobra.ArbitraryArgs, RunE: helpOrUnknown,
	}
	cmd.AddCommand(
		listLiveProgramsCommand(c), showLiveProgramCommand(c), replayProgramRunCommand(c), printProgramInputCommand(c), approveProgramChangesCommand(c),
		liveProgramActionCommand(c, "pause", "Stop a live program, and let users change its apps", client.Live.Pause,
			"is paused; its apps stay as they are, and are yours to change until ganglion live resume"),
		liveProgramActionCommand(c, "resume", "Give a project back to its live program", client.Live.Resume, "runs again, and undoes the changes that were made by hand"),
		liveProgramActionCommand(c, "delete", "Remove a live program, and keep its apps", client.Live.Delete, "is deleted; its apps stay as they are"))
	return cmd
}

func liveProgramActionCommand(c *cli, name, shortHelp string, action func(client.Live, context.Context, string) error, successText string) *cobra.Command {
	return &cobra.Command{Use: name + " PROJECT", Short: shortHelp, Args: checkArgs(cobra.ExactArgs(1)), RunE: func(cmd *cobra.Command, args []string) error {
		if err := checkName("live "+name, args[0]); err != nil {
			return err
		}
		if err := action(c.mesh().Live(), cmd.Context(), args[0]); err != nil {
			return err
		}
		fmt.Fprintf(c.out, "live program %s %s\n", args[0], successText)
		return nil
	}}
}

func listLiveProgramsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List the live programs", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := c.mesh().Live().List(cmd.Context())
		switch {
		case err != nil:
			return err
		case f.isJSON():
			return c.printJSON(list)
		case len(list) == 0:
			fmt.Fprintln(c.errs, "No live program is declared; try ganglion apply --live.")
			return nil
		}

		t := newTable("PROJECT", "STATE", "APPS", "CHANGED", "WHY")
		t.noTruncate = f.isWide()
		for _, st := range list {
			state, why := summarizeProgramStatus(st)
			var changed time.Time
			if n := len(st.Decisions); n > 0 {
				changed = st.Decisions[n-1].Time
			}
			t.addRow(st.Set, state, strconv.Itoa(len(st.Versions)), ageText(changed, time.Now()), textfile.OneLine(why))
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

// summarizeProgramStatus summarizes the status of a live program as "paused", "held", "waiting" or "steady". If its changes
// are blocked or delayed, it also returns the most urgent reason.
func summarizeProgramStatus(st api.LiveStatus) (state, why string) {
	switch i := slices.IndexFunc(st.Holds, topology.Hold.NeedsAttention); {
	case st.Paused:
		return "paused", ""
	case i >= 0:
		return "held", st.Holds[i].Why
	case len(st.Holds) > 0:
		return "waiting", st.Holds[0].Why
	}
	return "steady", ""
}

func showLiveProgramCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "show PROJECT [DECISION]", Short: "Show a live program, or the view and the output of one decision",
		Long: `Shows what a live program reads, what holds it, and its last decisions.
With the number of a decision it prints the view and the output of that decision, as
JSON. "last" is the latest run, even if it has changed nothing.`,
		Args: checkArgs(cobra.RangeArgs(1, 2)),
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkName("live show", args[0]); err != nil {
			return err
		}
		if len(args) == 2 {
			run, err := c.mesh().Live().Run(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			return c.printJSON(run)
		}

		st, err := c.mesh().Live().Status(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(st)
		}
		printProgramStatus(c, st, f.isWide())
		return nil
	}
	return cmd
}

// maxReadsShown limits how many of a live program's inputs "ganglion live show" lists.
const maxReadsShown = 8

func printProgramStatus(c *cli, st api.LiveStatus, wide bool) {
	current, _ := summarizeProgramStatus(st)
	fmt.Fprintf(c.out, "%s  %s  applied by %s  for %s\n", c.colour(c.outIsTerminal, bold, st.Set),
		c.stateColourer(c.outIsTerminal)(current), orDash(textfile.OneLine(st.By)), textfile.OneLine(strings.Join(st.Architectures, ", ")))

	var reads []string
	for i, r := range st.Reads {
		if i == maxReadsShown && !wide {
			reads = append(reads, fmt.Sprintf("and %d more", len(st.Reads)-i))
			break
		}
		reads = append(reads, r.String())
	}
	fmt.Fprintf(c.out, "reads: %s\n", orDash(strings.Join(reads, ", ")))
	fmt.Fprintf(c.out, "limits: %d changes in ten minutes; a count goes down after %s; one change removes at most %d %% of the copies\n",
		st.Limits.Changes, st.Limits.LowerAfter, st.Limits.MaxRemoved)
	if st.Limits.LowerWithVolumes {
		fmt.Fprintln(c.out, "the count of an app with volumes goes down without an approval")
	}

	printBlockedChanges(c, st.Holds)
	printProgramWarnings(c, st)

	t := newTable("DECISION", "TIME", "INTENT", "WHY")
	t.noTruncate = wide
	for _, d := range st.Decisions {
		for _, change := range d.Changes {
			why := change.String()
			if d.ApprovedBy != "" {
				why += " (approved by " + d.ApprovedBy + ")"
			}
			t.addRow(strconv.FormatUint(d.Index, 10), d.Time.Local().Format(time.DateTime), state.KeyOf(change.Kind, change.Name), textfile.OneLine(why))
		}
		if d.More > 0 {
			t.addRow(strconv.FormatUint(d.Index, 10), "", "", fmt.Sprintf("and %d more", d.More))
		}
	}
	if len(t.rows) > 0 {
		c.printTable(t)
	}
}

func printBlockedChanges(c *cli, blockers []topology.Hold) {
	for _, h := range blockers {
		word := "waiting"
		if h.NeedsAttention() {
			word = "held"
		}
		fmt.Fprintf(c.out, "%s: %s\n", word, textfile.OneLine(h.Why))
	}
}

// printProgramWarnings warns if a live program is not fully sandboxed. It also warns if the program runs under an
// access token that will expire.
func printProgramWarnings(c *cli, st api.LiveStatus) {
	if len(st.Unenforced) > 0 {
		printWarnings(c, "the isolation of "+st.Set+" on the leader lacks: "+
			textfile.OneLine(strings.Join(st.Unenforced, "; "))+". An agent that runs as root on amd64 or arm64 gives it all")
	}
	if st.Expires != nil {
		printWarnings(c, fmt.Sprintf("%s acts with the rights of a token that expires at %s; apply it again before then",
			st.Set, st.Expires.Local().Format(time.DateTime)))
	}
}

// printDecisions prints the changes that a live program has committed after the given index.
func printDecisions(c *cli, st api.LiveStatus, afterIndex uint64) {
	for _, d := range st.Decisions {
		for _, change := range d.Changes {
			if d.Index > afterIndex {
				fmt.Fprintf(c.out, "%s %s: %s %s\n", change.Kind, c.colour(c.outIsTerminal, bold, change.Name), st.Set, textfile.OneLine(change.String()))
			}
		}
	}
}

func approveProgramChangesCommand(c *cli) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "approve PROJECT", Short: "Apply the output of a live program that waits",
		Long: `Shows the changes that wait for an approval, for a limit or for a count to go down,
asks, and applies them at once. Data of removed apps is kept for 7 days.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkName("live approve", args[0]); err != nil {
			return err
		}

		st, err := c.mesh().Live().Status(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		if printBlockedChanges(c, st.Holds); st.Pending == "" {
			fmt.Fprintf(c.out, "nothing of %s waits for an approval\n", st.Set)
			return nil
		}

		if err := c.confirm(yes, "live approve", "Apply this now?"); err != nil {
			return err
		}
		after, err := c.mesh().Live().Approve(cmd.Context(), st.Set, st.Pending)
		if n := len(after.Decisions); err == nil && n > 0 {
			printDecisions(c, after, after.Decisions[n-1].Index-1)
		}
		return err
	}
	return cmd
}

func replayProgramRunCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "replay PROJECT DECISION [PATH]", Short: "Run a program on the view of a past decision",
		Long: `Runs the stored program, or the one in PATH, on the view of a decision, and shows how
its output differs from that of the decision. Nothing is changed.

Exit code: 0 the output is the same, 2 it differs, 1 error.`,
		Args: checkArgs(cobra.RangeArgs(2, 3)),
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkName("live replay", args[0]); err != nil {
			return err
		}
		recorded, replayed, err := replayProgramRun(cmd.Context(), c.mesh().Live(), args)
		if err != nil {
			return err
		}

		changes := intent.Diff(recorded.Output.Intents, replayed.Output.Intents)
		switch {
		case f.isJSON():
			err = c.printJSON(replayed)
		case len(replayed.Output.Missing) > len(recorded.Output.Missing):
			return fmt.Errorf("live replay: the program reads the %s, which the view of this decision lacks", replayed.Output.Missing[0])
		case len(changes) == 0:
			fmt.Fprintln(c.out, "the output is the same")
		default:
			printChanges(c, changes)
		}
		if err == nil && len(changes) > 0 {
			err = &exitError{exitChanges, errChanges}
		}
		return err
	}
	return cmd
}

// replayProgramRun reruns a live program on the input of a past run, and returns both runs. The arguments are PROJECT
// DECISION [PATH]. PATH names a local program to run instead of the deployed one.
func replayProgramRun(ctx context.Context, live client.Live, args []string) (recorded, replayed api.LiveRun, err error) {
	if recorded, err = live.Run(ctx, args[0], args[1]); err != nil {
		return recorded, replayed, err
	}
	if len(args) == 2 {
		replayed, err = live.Replay(ctx, args[0], args[1])
		return recorded, replayed, err
	}

	program, err := live.Prepare(ctx, client.LiveDeclaration{Path: args[2], Set: args[0]})
	if err != nil {
		return recorded, replayed, err
	}
	defer program.Close()
	replayed.View = recorded.View
	replayed.Output, err = program.Run(ctx, recorded.View)
	return recorded, replayed, err
}

func printProgramInputCommand(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "view [PATH]", Short: "Print the present view, as a fixture for tests",
		Long: `Prints the view that a live program would get now, as JSON for intent.ParseView. It has
the measured values that the program in PATH reads, or else those that the declared programs read.`,
		Args: checkArgs(cobra.MaximumNArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			read := c.mesh().Live().View
			if len(args) == 1 {
				program, err := c.mesh().Live().Prepare(cmd.Context(), client.LiveDeclaration{Path: args[0]})
				if err != nil {
					return err
				}
				defer program.Close()
				read = program.View
			}
			view, err := read(cmd.Context())
			if err != nil {
				return err
			}
			return c.printJSON(view)
		},
	}
}
