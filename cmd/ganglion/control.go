package main

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// target is APP or APP/COPY, as typed.
type target struct {
	app  string
	copy string // its number, empty: all copies
}

func parseTarget(what, s string) (target, error) {
	app, n, one := strings.Cut(s, "/")
	t := target{app: app, copy: n}
	if err := checkName(what, app); err != nil {
		return t, err
	}
	if one {
		if v, err := strconv.ParseUint(n, 10, 31); err != nil || strconv.FormatUint(v, 10) != n {
			return t, usagef("%s: copy %q: want a number, as in %s/0", what, n, app)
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

func (t target) query() url.Values {
	q := url.Values{}
	if t.copy != "" {
		q.Set("copy", t.copy)
	}
	return q
}

// controlCmd is one stop, start or restart command.
type controlCmd struct {
	cli     *cli
	verb    string
	local   bool
	detach  bool
	timeout time.Duration
	patient bool // no --timeout was given

	revision uint64 // of the command that was committed
	result   string // how the run ended that a restart began
}

func controlCommand(c *cli, verb string) *cobra.Command {
	a := &controlCmd{cli: c, verb: verb}
	short := map[string]string{
		"stop": "Stop an app or a copy; it stays declared", "start": "Start a stopped app or copy", "restart": "Restart an app by its update rule, or a copy",
	}[verb]
	cmd := &cobra.Command{Use: verb + " APP[/COPY]", Short: short, Args: args(cobra.ExactArgs(1))}
	cmd.Flags().BoolVar(&a.local, "local", false, "only the copies on this host, through its own agent, with no leader")
	cmd.Flags().BoolVar(&a.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &a.timeout, "timeout", 2*time.Minute, "how long to wait; by default, the time that a copy takes to stop or a restarted job runs does not count")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := parseTarget(verb, args[0])
		if err != nil {
			return err
		}
		a.patient = !cmd.Flags().Changed("timeout")
		return a.run(cmd.Context(), t)
	}
	return cmd
}

func (a *controlCmd) run(ctx context.Context, t target) error {
	client, err := a.cli.dial()
	if err != nil {
		return err
	}
	defer client.CloseIdle()
	if a.local {
		var v api.Version
		if err := client.Post(ctx, "/v1/local/apps/"+t.app+"/"+a.verb, t.query(), nil, &v); err != nil {
			return err
		}
		fmt.Fprintf(a.cli.out, "%s: %s on host %s\n", t, a.done(), v.Host)
		return nil
	}
	var resp api.ApplyResponse
	if err := client.Post(ctx, "/v1/apps/"+t.app+"/"+a.verb, t.query(), nil, &resp); err != nil {
		return err
	}
	a.revision = resp.Revision
	if !a.detach {
		w := &watch{client: client, app: t.app, retryLimit: readRetryLimit, pauses: a.pauses}
		var last []topology.AppStatus
		err := a.cli.await(ctx, w, a.timeout, func(list []topology.AppStatus) verdict {
			last = list
			return a.judge(t, list)
		})
		if err != nil {
			return fmt.Errorf("%s %s: %w", a.verb, t, err)
		}
		a.printUnreachable(ctx, client, t, last[0])
		if a.verb != "stop" && a.result == "" && nonePlaced(last[0]) {
			fmt.Fprintf(a.cli.out, "%s: nothing runs yet; it starts once a host can run it\n", t)
			return nil
		}
	}
	fmt.Fprintf(a.cli.out, "%s: %s%s\n", t, a.done(), a.result)
	return nil
}

// pauses reports whether the default timeout stands still: while a copy stops, and while the run
// that a restart began is at work or between two tries.
func (a *controlCmd) pauses(st topology.AppStatus) bool {
	awaitsRun := a.verb == "restart" && (st.Kind == intent.KindOnce || st.Kind == intent.KindSchedule)
	return a.patient && (anyCopyIs(st, topology.CopyStopping) || awaitsRun && anyCopyIs(st, topology.CopyRunning, topology.CopyBackoff))
}

// printUnreachable prints the copies that could not be reached because their hosts are missing.
func (a *controlCmd) printUnreachable(ctx context.Context, client *api.Client, t target, st topology.AppStatus) {
	if a.verb != "stop" {
		for _, line := range waitingLines(ctx, client, []topology.AppStatus{st}) {
			fmt.Fprintln(a.cli.errs, line)
		}
		return
	}
	for _, cp := range st.Copies {
		if cp.State == topology.CopyLost && (t.copy == "" || cp.ID == t.String()) {
			fmt.Fprintf(a.cli.errs, "%s is on %s, which is off: it stays stopped when the host is back\n", cp.ID, cp.Host)
		}
	}
}

func (a *controlCmd) done() string {
	return map[string]string{"stop": "stopped", "start": "started", "restart": "restarted"}[a.verb]
}

// judge checks whether the stop, start or restart has taken effect.
func (a *controlCmd) judge(t target, list []topology.AppStatus) verdict {
	if len(list) == 0 {
		return verdict{fail: fmt.Errorf("%s was deleted meanwhile", t.app)}
	}
	st := list[0]
	if st.State == topology.AppHeld && a.verb != "stop" {
		return verdict{fail: fmt.Errorf("%s is held: %s", t.app, heldWhy(st))}
	}
	if a.verb != "stop" && (st.Kind == intent.KindOnce || st.Kind == intent.KindSchedule) {
		return a.judgeJob(st)
	}
	if t.copy == "" && a.verb != "stop" {
		return judgeSteady(st)
	}
	for _, cp := range st.Copies {
		if t.copy != "" && cp.ID != t.String() {
			continue
		}
		if t.copy != "" && a.verb != "stop" && cp.NoPlace != "" {
			return verdict{fail: fmt.Errorf("%s; the copy starts once it is placed", waitsLine(cp, nil))}
		}
		if a.verb == "stop" && !atRest(cp) || a.verb != "stop" && !cp.Ready {
			return verdict{wait: copyLine(cp)}
		}
	}
	if a.verb == "restart" && st.State == topology.AppRolling {
		return verdict{wait: notSteadyLine(st)}
	}
	return verdict{done: true}
}

// judgeJob checks whether a started or restarted job has ended, or a schedule is active.
func (a *controlCmd) judgeJob(st topology.AppStatus) verdict {
	switch {
	case a.verb == "restart" && st.Last != nil && st.Last.Index > a.revision:
		return a.judgeRun(st)
	case a.verb == "restart" && st.State == topology.AppStopped:
		return verdict{fail: fmt.Errorf("%s is stopped; its run begins after ganglion start %s", st.App, st.App)}
	case a.verb == "restart" && st.Kind == intent.KindSchedule:
		return a.judgeRun(st)
	case st.Kind == intent.KindSchedule:
		return verdict{done: scheduled(st), wait: notSteadyLine(st)}
	case st.State == topology.AppDegraded:
		return verdict{fail: fmt.Errorf("%s has failed: %s", st.App, oneLine(st.Why))}
	}
	return judgeSteady(st)
}

// judgeSteady checks whether an app is as declared. Unplaced copies do not count: they must
// not fail a restart of the others.
func judgeSteady(st topology.AppStatus) verdict {
	if v := allPlaced(st.Version, st); v.done {
		return verdict{done: true, stableFor: v.stableFor, wait: notSteadyLine(st)}
	}
	return verdict{done: st.State == topology.AppSteady, wait: notSteadyLine(st)}
}

// judgeRun checks the outcome of the run that a restart of a job began.
func (a *controlCmd) judgeRun(st topology.AppStatus) verdict {
	last := st.Last
	switch {
	case last != nil && last.Index == 0: // a leader of an earlier release does not say which run it was
		return verdict{done: scheduled(st), wait: notSteadyLine(st)}
	case last == nil || last.Index <= a.revision:
		wait := fmt.Sprintf("the run of %s is under way", st.App)
		if len(st.Copies) > 0 {
			wait += ": " + copyLine(st.Copies[0])
		}
		return verdict{wait: wait}
	case last.Outcome != topology.RunDone:
		return verdict{fail: fmt.Errorf("its run has %s: %s", outcomeVerb(last.Outcome), orDash(oneLine(last.Why)))}
	}
	a.result = "; its run is done: " + orDash(oneLine(last.Why))
	return verdict{done: true}
}

func outcomeVerb(o topology.RunOutcome) string {
	if o == topology.RunFailed {
		return "failed"
	}
	return "been " + string(o)
}

// atRest reports whether a copy has no process, or is on a lost host.
func atRest(cp topology.CopyStatus) bool {
	rests := cp.State == topology.CopyStopped || cp.State == topology.CopyPending || cp.State == topology.CopyFailed
	return cp.State == topology.CopyLost || cp.Pid == 0 && rests
}

func deleteCommand(c *cli) *cobra.Command {
	var yes, detach bool
	var timeout time.Duration
	cmd := &cobra.Command{Use: "delete APP | reflex/NAME | sense/NAME", Short: "Remove an intent; its copies stop by their stop rule", Args: args(cobra.ExactArgs(1))}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &timeout, "timeout", 5*time.Minute, "how long to wait until the copies are gone")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		app := args[0]
		if name, ok := strings.CutPrefix(app, "reflex/"); ok {
			return deleteRule(cmd.Context(), c, "reflex", "/v1/reflexes/", name, yes)
		}
		if name, ok := strings.CutPrefix(app, "sense/"); ok {
			return deleteRule(cmd.Context(), c, "sense", "/v1/senses/", name, yes)
		}
		if err := checkName("delete", app); err != nil {
			return err
		}
		if !yes {
			printData(c.errs, findData(cmd.Context(), c, func(d topology.AppData) bool { return d.App == app }))
		}
		if err := c.confirm(yes, "delete "+app, fmt.Sprintf("Stop all copies of %s and remove it and its state?", app)); err != nil {
			return err
		}
		return deleteApp(cmd.Context(), c, app, detach, timeout)
	}
	return cmd
}

func deleteApp(ctx context.Context, c *cli, app string, detach bool, timeout time.Duration) error {
	client, err := c.dial()
	if err != nil {
		return err
	}
	defer client.CloseIdle()
	var resp api.ApplyResponse
	if err := client.Delete(ctx, "/v1/apps/"+app, &resp); err != nil {
		return err
	}
	if !detach {
		lost, err := awaitGone(ctx, c, client, app, timeout)
		if err != nil {
			return fmt.Errorf("delete %s: %w", app, err)
		}
		for _, cp := range lost {
			fmt.Fprintf(c.errs, "%s was on %s, which is lost: it ends there if the host comes back\n", cp.ID, cp.Host)
		}
	}
	fmt.Fprintf(c.out, "%s: deleted\n", app)
	printData(c.out, resp.Data)
	printNotes(c, resp.Dangling)
	return nil
}

// awaitGone waits until a deleted app and all its copies have ended. It returns the copies
// on lost hosts, whose state is unknown.
func awaitGone(ctx context.Context, c *cli, client *api.Client, app string, timeout time.Duration) (lost []topology.CopyStatus, err error) {
	w := &watch{client: client, app: app, retryLimit: readRetryLimit}
	err = c.await(ctx, w, timeout, func(list []topology.AppStatus) verdict {
		lost = nil
		if len(list) == 0 {
			return verdict{done: true}
		}
		var hosts []api.Host
		if err := client.Get(ctx, "/v1/hosts", nil, &hosts); err != nil {
			return verdict{wait: err.Error()}
		}
		var v verdict
		v, lost = gone(list[0], hosts)
		return v
	})
	return lost, err
}

// gone judges whether all copies of a deleted app have ended, those on lost
// hosts aside.
func gone(st topology.AppStatus, hosts []api.Host) (v verdict, lost []topology.CopyStatus) {
	there := map[string]bool{}
	for _, h := range hosts {
		there[h.Name] = h.Status == "alive" || h.Status == "suspect"
	}
	for _, cp := range st.Copies {
		if there[cp.Host] {
			return verdict{wait: copyLine(cp)}, nil
		}
		lost = append(lost, cp)
	}
	return verdict{done: len(lost) > 0, wait: st.App + " is still there"}, lost
}

func hostPort(addr string, port int) string { return net.JoinHostPort(addr, strconv.Itoa(port)) }

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
