package cli

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// target is a parsed argument of the form APP or APP/COPY.
type target struct {
	app  string
	copy string // the number of the copy; empty: all copies
}

func parseAppOrCopy(operation, s string) (target, error) {
	app, n, one := strings.Cut(s, "/")
	t := target{app: app, copy: n}
	if err := checkName(operation, app); err != nil {
		return t, err
	}
	if one {
		if v, err := strconv.ParseUint(n, 10, 31); err != nil || strconv.FormatUint(v, 10) != n {
			return t, usagef("%s: copy %q: want a number, as in %s/0", operation, n, app)
		}
	}
	return t, nil
}

func (t target) String() string {
	if t.copy == "" {
		return t.app
	}
	return t.app + "/" + t.copy
}

// stopStartRestartCmd holds the flags of one run of ganglion stop, start or restart.
type stopStartRestartCmd struct {
	cli     *cli
	verb    string
	local   bool
	detach  bool
	timeout time.Duration
}

func stopStartRestartCommand(c *cli, verb string) *cobra.Command {
	a := &stopStartRestartCmd{cli: c, verb: verb}
	short := map[string]string{
		"stop": "Stop an app, a copy or a project; it stays declared", "start": "Start a stopped app, copy or project",
		"restart": "Restart an app by its update rule, a copy or a project",
	}[verb]
	cmd := &cobra.Command{Use: verb + " APP[/COPY] | PROJECT", Short: short, Args: checkArgs(cobra.ExactArgs(1))}
	cmd.Long = short + `.

In a project, stop takes each app before those that it needs. restart goes the other
way, and runs no job again. restart of a job begins a run, waits for its end, and exits
with 1 if the run fails.

With --local, start and restart fail if no copy starts, and a stop holds until the
mesh decides something new about the copy.`

	cmd.Flags().BoolVar(&a.local, "local", false, "only the copies on this host, through its own agent, with no leader")
	cmd.Flags().BoolVar(&a.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &a.timeout, "timeout", 2*time.Minute,
		"how long to wait; by default, the time that a copy takes to stop or a restarted job runs does not count")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := c.selectAppsMaybeLocal(cmd.Context(), verb, args[0], a.local)
		if err != nil {
			return err
		}
		if !cmd.Flags().Changed("timeout") {
			a.timeout = 0 // use the client's default: also 2 minutes, but paused while a copy stops
		}
		if s.project == "" {
			return a.run(cmd.Context(), s.target)
		}
		return a.runProject(cmd.Context(), s.project)
	}
	return cmd
}

func (c *stopStartRestartCmd) run(ctx context.Context, t target) error {
	if c.local {
		host, err := c.cli.mesh().Local().Control(ctx, client.Verb(c.verb), t.String())
		if err != nil {
			return err
		}
		fmt.Fprintf(c.cli.out, "%s: %s on host %s\n", t, c.pastTense(), host)
		return nil
	}

	change, err := c.cli.mesh().Control(ctx, client.Verb(c.verb), t.String())
	if err != nil {
		return err
	}
	return c.awaitAndPrint(ctx, t, change)
}

// awaitAndPrint waits for a committed change, and prints its outcome.
func (c *stopStartRestartCmd) awaitAndPrint(ctx context.Context, t target, change *client.Change[api.ApplyResponse]) error {
	line := c.pastTense()
	if !c.detach {
		result, err := change.Wait(ctx, c.timeout)
		if err != nil {
			return fmt.Errorf("%s %s: %w", c.verb, t, err)
		}
		st := result.Apps[0]
		c.printCopyWarnings(ctx, t, st)
		switch {
		case result.Run != nil:
			line += "; its run is done: " + orDash(textfile.OneLine(result.Run.Why))
		case c.verb == "stop" || t.copy != "" || troubles.IsJob(st):
		case len(st.Copies) == 0:
			line = "has no copies"
		default:
			for _, cp := range st.Copies {
				if cp.Stop != "" {
					line += "; " + cp.ID + " stays stopped"
				}
			}
		}
	}
	fmt.Fprintf(c.cli.out, "%s: %s\n", t, line)
	return nil
}

// printCopyWarnings prints the copies that a stop, start or restart could not fully act on: unplaced copies, and
// stopped copies whose mirror is behind.
func (c *stopStartRestartCmd) printCopyWarnings(ctx context.Context, t target, st topology.AppStatus) {
	if c.verb != "stop" {
		for _, line := range c.cli.describeUnplacedCopies(ctx, []topology.AppStatus{st}) {
			fmt.Fprintln(c.cli.errs, line)
		}
		return
	}
	warnOfLaggingMirrors(c.cli, st, func(d topology.CopyData) bool { return t.copy == "" || d.Copy == t.String() })
}

func (c *stopStartRestartCmd) pastTense() string {
	return map[string]string{"stop": "stopped", "start": "started", "restart": "restarted"}[c.verb]
}

func deleteCommand(c *cli) *cobra.Command {
	var yes, detach, onlyApp bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "delete APP | PROJECT | reflex/NAME | sense/NAME | backup_target/NAME | notify/NAME | host/NAME | ingress/default",
		Short: "Remove an app, a project or another declaration", Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&onlyApp, "app", false, "the name is that of an app, and of no project or service")
	cmd.Flags().BoolVar(&detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &timeout, "timeout", 5*time.Minute, "how long to wait until the copies are gone")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		app := args[0]
		if name, ok := strings.CutPrefix(app, "reflex/"); ok {
			return deleteDeclaration(cmd.Context(), c, "reflex", c.mesh().DeleteReflex, name, yes)
		}
		if name, ok := strings.CutPrefix(app, "sense/"); ok {
			return deleteDeclaration(cmd.Context(), c, "sense", c.mesh().DeleteSense, name, yes)
		}
		if name, ok := strings.CutPrefix(app, "backup_target/"); ok {
			return deleteDeclaration(cmd.Context(), c, "backup_target", c.mesh().DeleteBackupTarget, name, yes)
		}
		if name, ok := strings.CutPrefix(app, "notify/"); ok {
			return deleteDeclaration(cmd.Context(), c, "notify", c.mesh().DeleteNotify, name, yes)
		}
		if name, ok := strings.CutPrefix(app, "host/"); ok {
			return deleteHostBlock(cmd.Context(), c, name, yes, detach, timeout)
		}
		if name, ok := strings.CutPrefix(app, "ingress/"); ok {
			return deleteIngress(cmd.Context(), c, name, yes)
		}

		s, err := resolveDeleteArg(cmd.Context(), c, app, onlyApp)
		if err != nil {
			return err
		}
		if app = s.app; s.project != "" {
			return deleteProject(cmd.Context(), c, s.project, yes, detach, timeout)
		}

		if !yes {
			printKeptData(c.errs, findAppData(cmd.Context(), c, func(d topology.AppData) bool { return d.App == app }))
		}
		if err := c.confirm(yes, "delete "+app, fmt.Sprintf("Stop all copies of %s and remove it and its state?", app)); err != nil {
			return err
		}
		return deleteApp(cmd.Context(), c, app, detach, timeout)
	}
	return cmd
}

// resolveDeleteArg resolves the argument of delete. It refuses a name that is both a project and an app outside of that
// project, because a wrong guess would remove something that the user did not mean.
func resolveDeleteArg(ctx context.Context, c *cli, typed string, onlyApp bool) (appSelection, error) {
	if onlyApp {
		return appSelection{target: target{app: typed}}, checkName("delete", typed)
	}
	s, err := c.resolveName(ctx, "delete", typed, true)
	if s.alsoProject && s.set != typed {
		return s, usagef("delete: %s is a project, and also an app outside of it; name one: ganglion delete %[1]s/, or ganglion delete --app %[1]s", typed)
	}
	s.warnIfNameIsAmbiguous(c)
	return s, s.requireWholeApp("delete", typed, err)
}

func deleteApp(ctx context.Context, c *cli, app string, detach bool, timeout time.Duration) error {
	change, err := c.mesh().Delete(ctx, app)
	if err != nil {
		return err
	}
	return awaitDeleted(ctx, c, app, change, []string{app}, detach, timeout)
}

// awaitDeleted waits until the copies of a deleted app or project are gone, and prints the removed declarations.
func awaitDeleted(
	ctx context.Context, c *cli, label string, change *client.Change[api.ApplyResponse], removed []string, detach bool, timeout time.Duration,
) error {
	if !detach {
		if _, err := change.Wait(ctx, timeout); err != nil {
			return fmt.Errorf("delete %s: %w", label, err)
		}
	}

	for _, name := range removed {
		fmt.Fprintf(c.out, "%s: deleted\n", name)
	}
	printKeptData(c.out, change.Response.Data)
	printNotes(c, api.TextsOf(change.Response.AllRisks(), api.RiskDangling))
	return nil
}

func hostPort(addr string, port int) string { return net.JoinHostPort(addr, strconv.Itoa(port)) }
