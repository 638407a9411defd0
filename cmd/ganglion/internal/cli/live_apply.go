package cli

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// resolveProgramName returns the name under which --live deploys a live program and its apps. That is the value of --set, or else the
// last element of the program's path.
func resolveProgramName(command, set, path string, prune bool) (string, error) {
	if prune {
		return "", usagef("%s: --live needs no --prune: a live program always declares its whole project", command)
	}
	if set != "" {
		return set, checkName(command+": set", set)
	}
	abs, err := filepath.Abs(path)
	if set = strings.ToLower(filepath.Base(abs)); err != nil || syntax.CheckName(set) != nil {
		return "", usagef("%s: %s is no name for a project; give one with --set NAME", command, textfile.QuoteArgForMessage(filepath.Base(abs)))
	}
	return set, nil
}

// deployLiveProgram implements "apply --live". It builds and deploys a live program, and waits for the apps that it
// creates.
func (a *applyCmd) deployLiveProgram(ctx context.Context, path string) error {
	c := a.cli
	set, err := resolveProgramName("apply", a.source.Set, path, a.prune)
	if err = cmp.Or(err, a.source.checkLiveProgramFlags("apply")); err != nil {
		return err
	}
	if a.yes && a.detach {
		return usagef("apply: --yes approves the first output of a live program, and --detach does not wait for it; leave one out")
	}

	c.pushLog, c.showsLayers = c.outUnlessJSON(a.format), !a.format.isJSON()
	program, err := c.mesh().Live().Prepare(ctx, client.LiveDeclaration{Path: path, Set: set, Approve: a.yes, Pull: a.source.Pull})
	if err != nil {
		return err
	}
	defer program.Close()

	change, err := program.Apply(ctx)
	if err != nil {
		return err
	}
	begun, st := time.Now(), api.LiveStatus{Set: set, Applied: change.Applied}
	if !a.detach {
		st, err = change.Wait(ctx, a.timeout)
	}

	if a.format.isJSON() && err == nil {
		return c.printJSON(st)
	}
	if !a.format.isJSON() {
		printDecisions(c, st, change.Applied)
		printProgramWarnings(c, st)
	}
	switch {
	case err != nil:
		return fmt.Errorf("apply: %w", err)
	case a.detach:
		fmt.Fprintf(c.out, "live program %s is declared (ganglion live show %[1]s)\n", set)
	default:
		printBlockedChanges(c, st.Holds)
		fmt.Fprintf(c.out, "live program %s follows the mesh, and its apps are ready, after %s\n", set, time.Since(begun).Round(10*time.Millisecond))
	}
	return nil
}

// parsePlanTime parses plan --at. A time of day means its next occurrence, and "" gives the zero time.
func parsePlanTime(at string, now time.Time) (time.Time, error) {
	if t, ok := parseDateTime(at, now.Location()); ok || at == "" {
		return t, nil
	}
	t, ok := parseDateTime(now.Format(time.DateOnly)+" "+at, now.Location())
	if !ok {
		return t, usagef("plan: --at %q: want a time such as 22:00, '2026-03-01 12:00' or 2026-03-01T12:00:00Z", at)
	}
	if t.Before(now.Truncate(time.Minute)) {
		t = t.AddDate(0, 0, 1)
	}
	return t, nil
}

// dryRunLiveProgram implements "plan --live". It dry-runs a live program, and prints the changes that it would make.
func dryRunLiveProgram(ctx context.Context, c *cli, req api.ApplyRequest, pull, args []string, snapshotFile, simulatedTime string, f *outputFormat) error {
	switch {
	case len(args) == 0:
		return usagef("plan: --live needs the PATH of a live program")
	case snapshotFile != "":
		return usagef("plan: --live needs a running mesh, because a snapshot has no measured values; leave out --from")
	}

	set, err := resolveProgramName("plan", req.Set, args[0], req.Prune)
	if err != nil {
		return err
	}
	when, err := parsePlanTime(simulatedTime, time.Now())
	if err != nil {
		return err
	}

	c.pushLog = c.outUnlessJSON(f)
	program, err := c.mesh().Live().Prepare(ctx, client.LiveDeclaration{Path: args[0], Set: set, Pull: pull})
	if err != nil {
		return err
	}
	defer program.Close()
	plan, err := program.PlanAt(ctx, client.WhatIf{Lose: req.Lose, Drain: req.Drain}, when)
	if err != nil {
		return err
	}

	if f.isJSON() {
		shown := plan
		shown.Changes, shown.Flips = c.values.hideInChanges(plan.Changes), c.values.hideInChanges(plan.Flips)
		err = c.printJSON(shown)
	} else {
		if simulatedTime != "" {
			fmt.Fprintln(c.out, "rehearsed for", when.Format("Mon 2006-01-02 15:04 MST"))
		}
		printProgramDryRun(c, plan, len(req.Lose)+len(req.Drain) > 0, f.isWide())
	}

	switch {
	case err != nil:
	case plan.Check() != nil:
		err = &exitError{exitFailed, fmt.Errorf("plan: %w", plan.Check())}
	case len(plan.Refused) > 0:
		err = refusedError(plan.Refused)
	case wouldChange(plan.Preview, req) || plan.Waits():
		err = &exitError{exitChanges, errChanges}
	}
	return err
}

func printProgramDryRun(c *cli, plan client.LivePreview, showCapacity, wide bool) {
	if !plan.Rests {
		fmt.Fprintln(c.out, "its last two outputs differ:")
		printChanges(c, plan.Flips)
		return
	}
	if len(plan.Changes) > 0 || hasPlacementChanges(plan.Rest) || plan.Held != "" || !plan.Waits() {
		printPreview(c, plan.Preview, showCapacity, wide)
	}
	for _, change := range plan.Changes {
		if why := plan.Because[change.Name]; why != "" && change.Kind == intent.ChangeApp {
			fmt.Fprintf(c.out, "%s: %s\n", change.Name, textfile.OneLine(why))
		}
	}
	printBlockedChanges(c, plan.Holds)
	fmt.Fprintf(c.out, "the program rests after %d runs\n", plan.Runs)
}
