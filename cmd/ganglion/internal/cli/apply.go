package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// applyCmd holds the flags of one run of ganglion apply.
type applyCmd struct {
	cli     *cli
	source  sourceFlags
	prune   bool
	live    bool
	yes     bool
	start   bool
	detach  bool
	verbose bool
	timeout time.Duration
	format  *outputFormat

	requireRegistry bool
	keptData        bool
	note            string
	risks           riskPrompt
}

func applyCommand(c *cli) *cobra.Command {
	a := &applyCmd{cli: c, risks: riskPrompt{cli: c, operation: "apply"}}
	cmd := &cobra.Command{
		Use: "apply PATH…", Short: "Deploy the declarations in a file, and wait until the apps run",
		Long: `Applies the declarations in PATH: an HCL file, a directory of *.hcl, a directory with a
Go program that calls intent.Main, a Compose file, or - for HCL, Compose, or the JSON
that such a program prints.

Apply is additive: it changes only the declarations in PATH. With --prune --set NAME it
also removes those of that set that PATH no longer has. It exits with 0 only
when every declared app runs and passes its checks. Copies that wait for a host
that is off or drained do not count. Without --timeout, it gives up after no progress
for update.deadline plus update.healthy_for; the largest sum among the apps counts.

Without --verbose it prints no value of env, of a command, of a URL or of a file's
content, and masks the values of variables in messages.

An apply that would lose data or a secret, or expose one, is refused and changes
nothing. A terminal is asked; a script gets exit 1 and the --accept KIND to add.

A run.artifact that is a local file or directory, relative to PATH, is packed and
pushed first. The committed app names it by the digest of its content. Signatures
beside it (web.tar.gz.minisig, web.tar.gz.sig) go with it.

A run.image is resolved here, with the logins of docker, and its layers are pushed
like packages. Hosts never ask a registry. An image with run.build is built here
first, by docker, podman or buildah. A registry that refuses or is down is an error;
--pull missing keeps the present images. After a tag has moved, an app with data keeps
its image, unless run.pull, pull_policy, --pull or your answer at a terminal decides.

With -p NAME, apps, secrets and rules get the prefix NAME-, and a bare name in the files
stays in that project; PROJECT/NAME and /NAME reach outside. Compose has a default for -p.
Several Compose files are merged. No apply takes an app of another project without --take.
With --file, no override file is read by itself. --prune waits until new services are
ready, and keeps those of inactive profiles.

--copy-data fills new volumes before the first start. Run it on the machine that has the
files, after you have stopped their program. If it is interrupted, the apps stay
stopped: repeat the command.

With --live, PATH is a Go program that calls intent.Live, or a static executable. The
mesh stores it, and the leader applies its output whenever what it reads changes.`,
		Args: a.source.requirePath,
	}

	a.source.addApplyFlags(cmd)
	cmd.Flags().BoolVar(&a.prune, "prune", false, "remove the declarations of the project that PATH no longer has")
	cmd.Flags().BoolVar(&a.live, "live", false, "declare PATH as the live program of the project; the default of --set is the name of PATH")
	cmd.Flags().StringVar(&a.note, "note", "", "one line that describes the release of the project (default: the git commit of PATH)")
	cmd.Flags().BoolVar(&a.yes, "yes", false, "agree to remove a volume with files, and with --prune or --live an app with volumes")
	cmd.Flags().BoolVar(&a.keptData, "kept-data", false, "start a new app from the data that a host keeps of a deleted app of its name")
	cmd.Flags().BoolVar(&a.start, "start", false, "also start the apps that are stopped, as docker compose up does")
	cmd.Flags().BoolVar(&a.detach, "detach", false, "return when the change is committed")
	addVerboseFlag(cmd, &a.verbose)
	cmd.Flags().BoolVar(&a.requireRegistry, "require-registry", true, "fail if a registry refuses or cannot be reached; to go on, use --pull missing")
	durationFlag(cmd, &a.timeout, "timeout", 0, "how long to wait (default: the longest update.deadline without progress, and until its outcome is known)")
	a.format = formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error { return a.run(cmd.Context(), args) }
	return cmd
}

func (a *applyCmd) run(ctx context.Context, paths []string) error {
	path, err := a.source.firstPath("apply", paths)
	if err != nil {
		return err
	}
	if !a.requireRegistry {
		return usagef("apply: --require-registry cannot be turned off; to keep the present images, use --pull missing")
	}
	if !a.verbose {
		a.cli.hideValues()
	}
	if a.live {
		return a.deployLiveProgram(ctx, path)
	}

	a.cli.pushLog, a.cli.showsLayers = a.cli.outUnlessJSON(a.format), !a.format.isJSON()
	a.source.Project.Prune = a.prune
	d, err := a.cli.mesh().LoadWith(ctx, path, a.source.LoadOptions)
	d.Prune, d.PartVolumes, d.Detach, d.Timeout, d.Note = a.prune, a.yes, a.detach, a.timeout, a.note
	if err = cmp.Or(err, checkPrune("apply", d)); err != nil {
		return err
	}

	a.cli.maskVariablesOf(d)
	noteDroppedApps(a.cli, d)
	if a.cli.interactive && !a.yes {
		d.ConfirmUpgrade = a.confirmUpgrade
	}
	if d.KeptData, d.ConfirmRisks = a.keptData, a.risks.confirmer(a.yes); d.ConfirmRisks != nil {
		d.OfferKeptData = a.risks.offerKeptData
	}
	dep, err := a.cli.mesh().Prepare(ctx, d)
	if err != nil {
		return err
	}
	defer dep.Close()

	change, err := dep.Apply(ctx)
	if err != nil {
		return err
	}
	if err := a.printCommittedChanges(ctx, dep.Intents(), change.Response); err != nil {
		return err
	}
	if n := change.Response.Release; n != 0 && !a.format.isJSON() {
		fmt.Fprintf(a.cli.out, "this is release %d of %s\n", n, d.Set)
	}

	if err := a.startStoppedApps(ctx, change.Response); err != nil || a.detach {
		return err
	}
	return a.awaitRollout(ctx, change, d.Intents)
}

func (a *applyCmd) printCommittedChanges(ctx context.Context, intents intent.Intents, resp api.ApplyResponse) error {
	if a.format.isJSON() {
		resp.Changes = a.cli.values.hideInChanges(resp.Changes)
		return a.cli.printJSON(resp)
	}

	for _, p := range intents.Warnings() {
		printWarnings(a.cli, fmt.Sprint(p))
	}
	for _, f := range resp.Warnings {
		printWarnings(a.cli, admit.WarningText(f))
	}
	a.risks.printUnasked(slices.DeleteFunc(slices.Clone(resp.Risks), func(r api.Risk) bool {
		return r.Kind == api.RiskVolumeFiles || r.Kind == api.RiskPruneData // each has a line of its own
	}))

	changes := resp.Changes
	if a.cli.outIsTerminal && !a.verbose {
		changes = printAdditions(a.cli, intents, changes)
	}
	if len(changes) > 0 || len(resp.Changes) == 0 {
		printChanges(a.cli, changes, annotateIgnoredDeletions(intents, a.cli.mesh().CompareSources(ctx, resp.Changes))...)
	}
	printCopiesLeftReady(a.cli, resp.Ready)
	printKeptData(a.cli.out, resp.Data)
	printNotes(a.cli, publishedPortNotes(resp.Changes))
	printReflexStages(a.cli, resp.Staged, "is", resp.Stage)
	return nil
}

// confirmUpgrade asks the user whether to upgrade apps that write data, after their image tag has moved to new content.
func (a *applyCmd) confirmUpgrade(m client.MovedTag) bool {
	fmt.Fprintln(a.cli.errs, m)
	return a.cli.confirm(false, "apply", "Upgrade? If not, the present image stays and the rest is applied.") == nil
}

// awaitRollout waits until every applied app is steady at its committed version, and prints the outcome.
func (a *applyCmd) awaitRollout(ctx context.Context, change *client.Change[api.ApplyResponse], intents intent.Intents) error {
	begun := time.Now()
	result, err := change.Wait(ctx, a.timeout)
	if failed, ok := errors.AsType[*client.ChangeError](err); ok && failed.Outcome == client.OutcomeNoPlace {
		others := slices.DeleteFunc(result.Apps, func(st topology.AppStatus) bool { return st.App == failed.App.App })
		for _, line := range a.cli.describeUnplacedCopies(ctx, others) {
			fmt.Fprintln(a.cli.errs, line)
		}
	}
	if err != nil {
		return fmt.Errorf("apply: %w", err)
	} else if len(change.Response.Versions) == 0 {
		return nil
	}

	waiting := a.cli.describeUnplacedCopies(ctx, result.Apps)
	out := a.cli.out
	if a.format.isJSON() {
		out = a.cli.errs
	}
	for _, line := range waiting {
		fmt.Fprintln(out, a.cli.values.mask(line))
	}
	if len(waiting) == 0 && !a.format.isJSON() {
		fmt.Fprintf(a.cli.out, "%s, after %s\n", applySummary(change.Response.Versions, intents, result.Apps...), time.Since(begun).Round(10*time.Millisecond))
	}
	a.printAddressesAndTroubles(ctx, result.Apps)
	return nil
}

// printAddressesAndTroubles prints the addresses and URLs at which the applied apps answer, and their troubles.
func (a *applyCmd) printAddressesAndTroubles(ctx context.Context, apps []topology.AppStatus) {
	var routed []topology.AppStatus
	var fault error
	if !a.format.isJSON() {
		routed, fault = a.cli.mesh().AwaitRoutes(ctx, apps)
	}

	apps = slices.Clone(apps)
	for _, st := range routed { // AwaitRoutes has returned newer statuses
		apps[slices.IndexFunc(apps, func(old topology.AppStatus) bool { return old.App == st.App })] = st
	}

	verdict, _ := a.cli.assessHealth(ctx, apps)
	if !a.format.isJSON() {
		printPublishedPorts(a.cli, apps, verdict)
		printURLs(a.cli, routed, fault)
	}
	a.cli.printTroubles(a.cli.errs, a.cli.errIsTerminal, troubles.ToPrint(verdict.TroublesOfApps(apps)), troubles.Notice)
}

// applySummary returns the summary line of a successful apply.
func applySummary(versions map[string]string, intents intent.Intents, apps ...topology.AppStatus) string {
	jobs := 0
	for _, st := range apps {
		if st.AllDone() && len(versions) == 1 {
			return fmt.Sprintf("%s %s is done", st.App, st.Version)
		} else if st.AllDone() {
			jobs++
		}
	}

	for _, app := range intents.Apps {
		if app.Kind() == intent.KindOnce || app.Kind() == intent.KindSchedule {
			jobs++
		} else if app.Count != nil && *app.Count == 0 && len(versions) == 1 {
			return fmt.Sprintf("%s %s is declared without copies", app.Name, versions[app.Name])
		}
		if len(versions) == 1 {
			return fmt.Sprintf("%s %s %s", app.Name, versions[app.Name], statustext.SuccessPhraseForKind(app.Kind()))
		}
	}
	if jobs > 0 {
		return fmt.Sprintf("all %d apps run and are ready, or are done or scheduled", len(versions))
	}
	return fmt.Sprintf("all %d apps run and are ready", len(versions))
}

// printChanges prints changes of declarations as a readable diff. For a changed package it lists the differing files, and
// shortens the digests.
func printChanges(c *cli, changes []intent.Change, packages ...topology.PackageChange) {
	if len(changes) == 0 {
		fmt.Fprintln(c.out, "nothing to change")
		return
	}
	sign := map[string]struct{ mark, colour string }{intent.OpAdd: {"+", green}, intent.OpChange: {"~", yellow}, intent.OpRemove: {"-", red}}
	for _, ch := range c.values.hideInChanges(changes) {
		s := sign[ch.Op]
		verb := ""
		if ch.Kind == intent.ChangeSecret {
			verb = map[string]string{intent.OpAdd: " is new", intent.OpChange: " changes"}[ch.Op]
		}
		fmt.Fprintf(c.out, "%s %s %s%s\n", c.colour(c.outIsTerminal, s.colour, s.mark), ch.Kind, c.colour(c.outIsTerminal, bold, ch.Name), verb)

		width := 0
		for _, f := range ch.Fields {
			if _, ok := secretChangeText(f); !ok && !strings.HasPrefix(f.Path, "files.") {
				width = max(width, len(f.Path))
			}
		}

		for _, f := range ch.Fields {
			if heading, p, ok := fileChange(ch.Name, f, packages); ok {
				printFileChange(c, heading, p)
				continue
			}
			f.Path = textfile.Escaped(f.Path)
			if line, ok := secretChangeText(f); ok {
				fmt.Fprintf(c.out, "    %-*s  %s\n", width, "secret", line)
				continue
			}
			if i := slices.IndexFunc(packages, func(p topology.PackageChange) bool { return p.App == ch.Name && p.Field == "" }); i >= 0 && f.Path == "run.artifact" {
				fmt.Fprintf(c.out, "    %-*s  %s -> %s\n", width, f.Path, artifact.Digest(fmt.Sprint(f.From)).Short(), artifact.Digest(fmt.Sprint(f.To)).Short())
				printFileDiffs(c, packages[i])
				continue
			}
			if f.From == nil {
				fmt.Fprintf(c.out, "    %-*s  %s\n", width, f.Path, fieldValueText(f.To))
				continue
			}
			fmt.Fprintf(c.out, "    %-*s  %s -> %s\n", width, f.Path, fieldValueText(f.From), fieldValueText(f.To))
		}
	}
}

// printFileDiffs lists the files in which two packages differ.
func printFileDiffs(c *cli, p topology.PackageChange) {
	word := map[string]string{intent.OpAdd: "added", intent.OpChange: "changed", intent.OpRemove: "removed"}
	for _, f := range p.Files {
		fmt.Fprintf(c.out, "      %-7s  %s%s\n", word[f.Op], textfile.QuoteArgForMessage(f.Path), noteSuffix(f.Note))
		printDiffLines(c, "        ", f.Lines)
	}
	switch {
	case p.More > 0:
		fmt.Fprintf(c.out, "      and %d more\n", p.More)
	case len(p.Files) == 0:
		fmt.Fprintln(c.out, "      no file differs; the packing, the times or empty directories do")
	}
}

// printReflexStages lists the self-healing rules that are rolled out gradually: to one host, then its zone, then all
// hosts. soakTime, if not empty, is how long each stage must run without problems.
func printReflexStages(c *cli, rules []string, verb, soakTime string) {
	for _, rule := range rules {
		after := ""
		if soakTime != "" {
			after = ", each after " + soakTime + " of calm"
		}
		fmt.Fprintf(c.out, "reflex %s %s staged: in force on one host first, then on its zone, then on all%s (ganglion reflex list)\n", rule, verb, after)
	}
}

func fieldValueText(v any) string {
	if v == nil {
		return "(none)"
	} else if hidden, ok := v.(hiddenValue); ok {
		return hidden.String()
	}
	var out strings.Builder
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return fmt.Sprint(v)
	}
	return textfile.Escaped(strings.TrimSuffix(out.String(), "\n")) // JSON escapes only ASCII control characters
}
