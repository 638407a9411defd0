package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// applyCmd is one apply command.
type applyCmd struct {
	cli     *cli
	set     string
	prune   bool
	yes     bool
	detach  bool
	timeout time.Duration
	format  *format
}

func applyCommand(c *cli) *cobra.Command {
	a := &applyCmd{cli: c}
	cmd := &cobra.Command{
		Use: "apply PATH", Short: "Declare intents and wait until they run",
		Long: `Declares the intents in PATH: an HCL file, a directory of *.hcl, a directory with a
Go program that calls intent.Main, a Compose file, or - for HCL, Compose, or the JSON
that such a program prints.

Apply is additive: it changes only the intents in PATH. With --prune --set NAME it
also removes the intents of that set that PATH no longer has. It exits with 0 only
when every declared app runs and passes its checks. Copies that wait for a host
that is off or drained do not count.

A run.artifact that is a local file or directory, relative to PATH, is packed and
pushed first. The committed app names it by the digest of its content. Signatures
beside it (web.tar.gz.minisig, web.tar.gz.sig) go with it.

A run.image is resolved here, with the logins of docker, and its layers are pushed
like packages. Hosts never ask a registry.`,
		Args: args(cobra.ExactArgs(1)),
	}
	cmd.Flags().StringVar(&a.set, "set", "", "name of the set that this apply belongs to")
	cmd.Flags().BoolVar(&a.prune, "prune", false, "with --set: remove the intents that the set no longer has")
	cmd.Flags().BoolVar(&a.yes, "yes", false, "with --prune: do not ask before data is removed; scripts need it to remove apps with volumes")
	cmd.Flags().BoolVar(&a.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &a.timeout, "timeout", 0, "how long to wait (default: the longest update.deadline without progress, and until its outcome is known)")
	a.format = formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return a.run(cmd.Context(), args[0]) }
	return cmd
}

func (a *applyCmd) run(ctx context.Context, path string) error {
	if err := checkSet("apply", a.set, a.prune); err != nil {
		return err
	}
	in, err := readIntents(ctx, a.cli, path)
	if err != nil {
		return err
	}
	if err := checkDeclares("apply", path, in, a.prune); err != nil {
		return err
	}
	packages, err := pack(ctx, a.cli, &in, path)
	if err != nil {
		return err
	}
	defer packages.close()
	if err := packages.keepLegacy(ctx, &in); err != nil {
		return fmt.Errorf("apply: %w", err)
	}
	images, err := resolveImages(ctx, a.cli, &in, path)
	if err != nil {
		return err
	}
	defer images.close()
	client, err := a.cli.dial()
	if err != nil {
		return err
	}
	defer client.CloseIdle()
	if err := a.push(ctx, client, packages, images); err != nil {
		return fmt.Errorf("apply: %w", err)
	}
	return a.declare(ctx, client, in)
}

func (a *applyCmd) push(ctx context.Context, client *api.Client, packages *packageSet, images *imageSet) error {
	w := a.cli.out
	if a.format.json() {
		w = io.Discard
	}
	if err := packages.push(ctx, client, !a.format.json()); err != nil {
		return err
	}
	images.printMoved(w)
	return images.push(ctx, client, w)
}

// declare commits intents whose packages the mesh has, and waits until they run.
func (a *applyCmd) declare(ctx context.Context, client *api.Client, in intent.Intents) (err error) {
	var resp api.ApplyResponse
	req := api.ApplyRequest{Intents: in, Set: a.set, Prune: a.prune}
	if err := a.confirmData(ctx, client, req); err != nil {
		return err
	}
	if err := client.PostOnce(ctx, "/v1/apply", newKey(), req, &resp); err != nil {
		return err
	}
	if a.format.json() {
		err = a.cli.printJSON(resp)
	} else {
		printWarnings(a.cli, warningsOf(in)...)
		for _, f := range resp.Warnings {
			printWarnings(a.cli, api.WarningText(f))
		}
		printWarnings(a.cli, resp.UnknownLabels...)
		printChanges(a.cli, resp.Changes)
		printData(a.cli.out, resp.Data)
		printNotes(a.cli, resp.Dangling)
		printStaged(a.cli, resp.Staged, "is", resp.Stage)
	}
	if err != nil || a.detach || len(resp.Versions) == 0 {
		return err
	}
	w := &watch{client: client, retryLimit: readRetryLimit}
	timeout := a.timeout
	if timeout <= 0 {
		// A rollout of many copies takes many deadlines, as each copy has its own.
		timeout, w.renews = longestDeadline(in), true
		w.pauses = func(st topology.AppStatus) bool {
			return resp.Versions[st.App] != "" && anyCopyIs(st, topology.CopyStopping)
		}
	}
	return a.settle(ctx, w, resp, timeout, in)
}

// confirmData asks before apps with data are pruned. Without a terminal only apps with
// volumes need --yes: scripts written for the first release prune the others without it.
func (a *applyCmd) confirmData(ctx context.Context, client *api.Client, req api.ApplyRequest) error {
	if !a.prune || a.yes {
		return nil
	}
	var preview topology.Preview
	if err := client.Post(ctx, "/v1/plan", nil, req, &preview); err != nil || len(preview.Data) == 0 {
		return err
	}
	if !a.cli.asks && !slices.ContainsFunc(preview.Data, func(d topology.AppData) bool { return d.Volume }) {
		return nil
	}
	printData(a.cli.errs, preview.Data)
	return a.cli.confirm(false, "apply", "Remove these apps?")
}

// checkDeclares refuses intents that declare nothing. With --prune, a file that a failed
// generator left empty would remove the whole set; an explicit empty list may do that.
func checkDeclares(what, path string, in intent.Intents, prune bool) error {
	switch {
	case len(in.Apps)+len(in.Reflexes)+len(in.Senses) > 0, prune && in.Apps != nil:
		return nil
	case prune:
		return usagef(`%s %s: it declares nothing; to remove the whole set, give {"apps":[]} on standard input`, what, path)
	}
	return usagef("%s %s: it declares nothing", what, path)
}

// checkSet validates --set, which --prune requires.
func checkSet(what, set string, prune bool) error {
	if prune && set == "" {
		return usagef("%s: --prune needs --set NAME: it removes intents that an earlier apply of that set declared", what)
	}
	if set != "" {
		return checkName(what+": set", set)
	}
	return nil
}

// outcomeLate is how long the outcome of a deadline may take to arrive: one report, one
// decision and one poll.
const outcomeLate = 5 * time.Second

// longestDeadline returns how long to wait for the outcome of the slowest app. A copy
// fails at its deadline, or healthy_for after it.
func longestDeadline(in intent.Intents) time.Duration {
	var d time.Duration
	for _, app := range in.Normalize().Apps {
		d = max(d, app.Update.Deadline.Std()+app.Update.HealthyFor.Std())
	}
	return d + outcomeLate
}

// settle follows until every applied app is steady at its committed version.
func (a *applyCmd) settle(ctx context.Context, w *watch, resp api.ApplyResponse, timeout time.Duration, in intent.Intents) error {
	for app := range resp.Versions {
		if len(resp.Versions) == 1 {
			w.app = app // one app needs no list of all
		}
	}
	begun := time.Now()
	var last []topology.AppStatus
	err := a.cli.await(ctx, w, timeout, func(list []topology.AppStatus) verdict {
		last = list
		return applied(resp.Versions, list)
	})
	if err != nil {
		return fmt.Errorf("apply: %w", err)
	}
	last = slices.DeleteFunc(last, func(st topology.AppStatus) bool { return resp.Versions[st.App] == "" })
	waiting := waitingLines(ctx, w.client, last)
	out := a.cli.out
	if a.format.json() {
		out = a.cli.errs
	}
	for _, line := range waiting {
		fmt.Fprintln(out, line)
	}
	if len(waiting) == 0 && !a.format.json() {
		fmt.Fprintf(a.cli.out, "%s, after %s\n", applySummary(resp.Versions, in), time.Since(begun).Round(10*time.Millisecond))
	}
	return nil
}

// applySummary returns the summary line of a successful apply.
func applySummary(versions map[string]string, in intent.Intents) string {
	jobs := 0
	for _, app := range in.Apps {
		if app.Kind() == intent.KindOnce || app.Kind() == intent.KindSchedule {
			jobs++
		}
		if len(versions) == 1 {
			return fmt.Sprintf("%s %s %s", app.Name, versions[app.Name], steadyText(app.Kind()))
		}
	}
	if jobs > 0 {
		return fmt.Sprintf("all %d apps run and are ready, or are done or scheduled", len(versions))
	}
	return fmt.Sprintf("all %d apps run and are ready", len(versions))
}

// steadyText describes an app of a kind that has reached its declared state.
func steadyText(kind string) string {
	switch kind {
	case intent.KindOnce:
		return "is done"
	case intent.KindSchedule:
		return "is scheduled"
	}
	return "runs and is ready"
}

// applied judges whether all apps run at the versions that were committed. It fails at the
// first app that can no longer reach its version.
func applied(versions map[string]string, list []topology.AppStatus) verdict {
	byName := map[string]topology.AppStatus{}
	for _, st := range list {
		byName[st.App] = st
	}
	var missing []string
	var marks strings.Builder
	var all verdict
	for _, app := range sortedKeys(versions) {
		st, ok := byName[app]
		if !ok {
			return verdict{fail: fmt.Errorf("%s was deleted meanwhile", app)}
		}
		v := appliedApp(versions[app], st)
		if v.fail != nil {
			return v
		}
		if !v.done {
			missing = append(missing, v.wait)
			marks.WriteString(app + v.mark)
		}
		all.stableFor = max(all.stableFor, v.stableFor)
		if all.shortfall == nil {
			all.shortfall = v.shortfall
		}
		if all.note == "" {
			all.note = v.note
		}
	}
	all.done, all.wait, all.mark = len(missing) == 0, strings.Join(missing, "\n"), marks.String()
	return all
}

func appliedApp(version string, st topology.AppStatus) verdict {
	switch {
	case st.Version != version:
		return notApplied(version, st)
	case st.State == topology.AppSteady, st.Kind == intent.KindSchedule && scheduled(st):
		return verdict{done: true}
	case st.Kind == intent.KindOnce && st.State == topology.AppDegraded:
		return verdict{fail: fmt.Errorf("%s has failed: %s; fix the cause and apply again", st.App, oneLine(st.Why))}
	case st.State == topology.AppHeld:
		return verdict{fail: fmt.Errorf("%s is held: %s; fix the cause and apply again", st.App, heldWhy(st))}
	case st.State == topology.AppStopped:
		return verdict{fail: fmt.Errorf("%s is stopped: it was declared, but runs only after ganglion start %s", st.App, st.App)}
	}
	if v := allPlaced(version, st); v.done {
		return v
	}
	if !st.Rollout.Trial() { // during a trial, the rollout judges a failing copy
		for _, cp := range st.Copies {
			if cp.State == topology.CopyFailed && cp.Version == version {
				return verdict{fail: fmt.Errorf("%s cannot run: %s", st.App, copyLine(cp))}
			}
		}
	}
	return verdict{wait: notSteadyLine(st), mark: progressOf(version, st)}
}

// notApplied judges an app that has another version than the one applied: it
// was rolled back, or somebody else changed it.
func notApplied(version string, st topology.AppStatus) verdict {
	r := st.Rollout
	switch {
	case r.Failed != version:
		return verdict{fail: fmt.Errorf("%s was changed by another apply meanwhile: it is now version %s, not %s", st.App, st.Version, version)}
	case r.Outcome == "":
		back := fmt.Sprintf("%s is rolled back to version %s: %s", st.App, st.Version, oneLine(r.Reason))
		return verdict{note: back, wait: back + "; " + notSteadyLine(st), mark: progressOf(st.Version, st)}
	case r.Outcome == topology.OutcomeRolledBack:
		runs := steadyText(st.Kind)
		if st.Ready < st.Want {
			runs = fmt.Sprintf("runs, with %d of %d ready", st.Ready, st.Want)
		}
		return verdict{fail: fmt.Errorf("%s was rolled back to version %s, which %s: %s", st.App, st.Version, runs, oneLine(r.Reason))}
	}
	return verdict{fail: fmt.Errorf("%s goes back to version %s, and that does not work either: %s", st.App, st.Version, heldWhy(st))}
}

// progressOf returns a string that changes whenever the rollout makes progress.
func progressOf(version string, st topology.AppStatus) string {
	updated, ready := 0, 0
	for _, cp := range st.Copies {
		if cp.Version == version {
			updated++
			if cp.Ready {
				ready++
			}
		}
	}
	return fmt.Sprint(st.Version, st.Rollout.Phase, len(st.Copies), updated, ready)
}

// scheduled reports whether a schedule is active. The outcomes of its runs do not matter.
func scheduled(st topology.AppStatus) bool {
	return st.State != topology.AppPending && st.State != topology.AppStopped
}

// heldWhy is why a rollout was halted, with the copy it was halted for.
func heldWhy(st topology.AppStatus) string {
	if st.Why != "" {
		return oneLine(st.Why)
	}
	return notSteadyLine(st)
}

// printChanges shows a diff for people.
func printChanges(c *cli, changes []intent.Change) {
	if len(changes) == 0 {
		fmt.Fprintln(c.out, "nothing to change")
		return
	}
	sign := map[string]struct{ mark, colour string }{intent.OpAdd: {"+", green}, intent.OpChange: {"~", yellow}, intent.OpRemove: {"-", red}}
	for _, ch := range changes {
		s := sign[ch.Op]
		fmt.Fprintf(c.out, "%s %s %s\n", c.colour(c.outTerm, s.colour, s.mark), ch.Kind, c.colour(c.outTerm, bold, ch.Name))
		width := 0
		for _, f := range ch.Fields {
			if _, ok := secretChange(f); !ok {
				width = max(width, len(f.Path))
			}
		}
		for _, f := range ch.Fields {
			if line, ok := secretChange(f); ok {
				fmt.Fprintf(c.out, "    %-*s  %s\n", width, "secret", line)
				continue
			}
			if f.From == nil {
				fmt.Fprintf(c.out, "    %-*s  %s\n", width, f.Path, valueText(f.To))
				continue
			}
			fmt.Fprintf(c.out, "    %-*s  %s -> %s\n", width, f.Path, valueText(f.From), valueText(f.To))
		}
	}
}

// printStaged lists the reflexes that come into force in stages.
func printStaged(c *cli, rules []string, verb, calm string) {
	for _, rule := range rules {
		after := ""
		if calm != "" {
			after = ", each after " + calm + " of calm"
		}
		fmt.Fprintf(c.out, "reflex %s %s staged: in force on one host first, then on its zone, then on all%s (ganglion reflex list)\n", rule, verb, after)
	}
}

func valueText(v any) string {
	if v == nil {
		return "(none)"
	}
	var out strings.Builder
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return fmt.Sprint(v)
	}
	return textfile.Escaped(strings.TrimSuffix(out.String(), "\n")) // JSON escapes only the controls of ASCII
}
