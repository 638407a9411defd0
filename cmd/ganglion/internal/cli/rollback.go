package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// rollbackCmd holds the flags of one run of ganglion rollback.
type rollbackCmd struct {
	cli     *cli
	req     api.RollbackRequest
	detach  bool
	timeout time.Duration
}

func rollbackCommand(c *cli) *cobra.Command {
	b := &rollbackCmd{cli: c}
	cmd := &cobra.Command{
		Use: "rollback APP | PROJECT", Short: "Take an app or a project back to an earlier version",
		Long: `Takes an app back to the last version that was proved, or with --to to another
one of its history. These fields go back: run, ports, resources, checks, secrets and
the volumes with a path. count, place, update and the like stay as they were last applied.

A version that failed and was rolled back by the mesh is gone already: then nothing
is changed, unless --to names an earlier one.

For a project, it takes back each app that got its version from the last apply that
changed any, and the secrets whose values came with that apply. One-shot jobs and new
apps stay, and are named. It exits with 1 if an app of the project is down afterwards,
if a service was pruned since, or if that apply only added or replaced services.
If one app or secret cannot go back, none does.

At a terminal, it asks before a secret of an app with data changes.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().StringVar(&b.req.To, "to", "", "a version of ganglion history APP")
	cmd.Flags().BoolVar(&b.req.PartVolumes, "yes", false, "do not ask, and agree to a version that lacks a volume with files, or has it at another path")
	cmd.Flags().BoolVar(&b.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &b.timeout, "timeout", 2*time.Minute, "how long to wait without progress")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := c.selectApps(cmd.Context(), "rollback", args[0])
		if err = s.requireWholeApp("rollback", args[0], err); err != nil {
			return err
		}
		switch {
		case s.project == "":
			return b.run(cmd.Context(), s.app)
		case len(s.apps) == 1 && b.req.To != "":
			return b.run(cmd.Context(), s.apps[0])
		case len(s.apps) == 1:
			return b.rollBackSingleAppProject(cmd.Context(), s.project, s.apps[0])
		case b.req.To != "":
			return usagef("rollback %s: --to takes a version of one app; name it, as in %[1]s/SERVICE", s.project)
		}
		return b.rollBackProject(cmd.Context(), s.project)
	}
	return cmd
}

func (c *rollbackCmd) run(ctx context.Context, app string) error {
	return c.rollBackApp(ctx, "", nil, app)
}

// rollBackApp rolls back one app, together with the given secrets of its project.
func (c *rollbackCmd) rollBackApp(ctx context.Context, project string, secrets map[string]int, app string) error {
	changes, err := c.commit(ctx, project, secrets, []string{app})
	if err != nil {
		return err
	}
	list, _ := c.cli.mesh().Apps(ctx) // ignore the error: the list is needed only for the note below
	if i := slices.IndexFunc(list, func(st topology.AppStatus) bool { return st.App == app }); i >= 0 && len(list[i].Ahead) > 0 {
		printNotes(c.cli, []string{state.DescribeAppsNotRolledBack(list[i].Ahead) + "; ganglion rollback APP takes one back"})
	}
	return c.awaitAndPrint(ctx, app, changes[0])
}

// commit rolls back secrets and apps in one request, and prints the changes. secrets has the version that each secret
// returns to. If the leader refuses a part, or the user does not agree, nothing changes.
func (c *rollbackCmd) commit(
	ctx context.Context, project string, secrets map[string]int, apps []string,
) (changes []*client.Change[api.RollbackResponse], _ error) {
	// The secrets go first, because an app goes back only to a value that is current or in use.
	batch := c.cli.mesh().NewBatch(project)
	for _, name := range slices.Sorted(maps.Keys(secrets)) {
		batch.RollbackSecret(name, secrets[name])
	}
	for _, app := range apps {
		changes = append(changes, batch.Rollback(app, c.req))
	}
	if err := batch.Check(ctx); err != nil && project != "" {
		return nil, fmt.Errorf("%w; nothing was changed", err)
	} else if err != nil {
		return nil, err
	}

	var warnings []string
	for _, change := range changes {
		warnings = append(warnings, change.Response.SecretWarnings...)
	}
	printWarnings(c.cli, warnings...)
	if err := c.cli.confirm(c.req.PartVolumes || !c.cli.interactive || len(warnings) == 0, "rollback", "Change it?"); err != nil {
		return nil, err
	}

	if err := batch.Commit(ctx); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(secrets)) {
		fmt.Fprintf(c.cli.out, "secret %s goes back to its value v%d\n", name, secrets[name])
	}
	for i, app := range apps {
		c.printRollback(ctx, app, changes[i].Response)
	}
	return changes, nil
}

func (c *rollbackCmd) printRollback(ctx context.Context, app string, resp api.RollbackResponse) {
	version := resp.Versions[app]
	printWarnings(c.cli, resp.BackupWarnings...)
	switch {
	case resp.GivenUp != "":
		fmt.Fprintf(c.cli.out, "nothing to roll back: version %s of %s was given up already, for version %s: %s\n",
			resp.GivenUp, app, version, textfile.OneLine(resp.Why))
		if resp.Earlier != "" {
			fmt.Fprintf(c.cli.out, "an earlier version: ganglion rollback %s --to %s\n", app, resp.Earlier)
		}
	case resp.From == version: // the app was already rolling back to this version
		fmt.Fprintf(c.cli.out, "%s goes back to version %s\n", app, version)
	default:
		fmt.Fprintf(c.cli.out, "%s goes back from version %s to version %s\n", app, resp.From, version)
		printChanges(c.cli, resp.Changes, c.cli.mesh().CompareSources(ctx, resp.Changes)...)
	}
}

// awaitAndPrint waits for a committed rollback, and prints its outcome.
func (c *rollbackCmd) awaitAndPrint(ctx context.Context, app string, change *client.Change[api.RollbackResponse]) error {
	if c.detach || change.Response.GivenUp != "" {
		return nil
	}
	result, err := change.Wait(ctx, c.timeout)
	if err != nil {
		return fmt.Errorf("rollback %s: %w", app, err)
	}
	if waiting := c.cli.describeUnplacedCopies(ctx, result.Apps); len(waiting) > 0 {
		fmt.Fprintln(c.cli.out, waiting[0])
		return nil
	}
	fmt.Fprintf(c.cli.out, "%s %s %s\n", app, change.Response.Versions[app], statustext.SuccessPhraseForKind(result.Apps[0].Kind))
	return nil
}

func (c *rollbackCmd) rollBackSingleAppProject(ctx context.Context, project, app string) error {
	last, err := c.findLastApply(ctx, project)
	if err != nil {
		return err
	}
	secrets, err := c.earlierSecretVersions(ctx, project, []string{app})
	if err != nil {
		return err
	}
	if err := c.rollBackApp(ctx, project, secrets, app); err != nil {
		return err
	}
	if err := last.checkNoServicePruned(project); err != nil {
		return err
	}
	return c.checkProjectIsUp(ctx, project)
}

// rollBackProject rolls back the last apply of a project, each app before the apps that it depends on. If the leader refuses
// one app or secret, all stay as they are.
func (c *rollbackCmd) rollBackProject(ctx context.Context, project string) error {
	last, err := c.findLastApply(ctx, project)
	if err != nil {
		return err
	}
	printNotes(c.cli, last.notes)
	if err := last.checkReversible(project); err != nil {
		return err
	}

	// Include the secrets of the apps that were already rolled back automatically, because an automatic rollback does not
	// revert secrets.
	order := slices.Concat(dependencyWaves(last.updated)...)
	secrets, err := c.earlierSecretVersions(ctx, project, slices.Concat(order, last.alreadyRolledBack))
	if err != nil {
		return err
	}
	if len(order)+len(secrets) == 0 {
		fmt.Fprintf(c.cli.out, "nothing to roll back: no app of %s has a version of its last apply and an earlier one (ganglion history APP)\n", project)
	}
	changes, err := c.commit(ctx, project, secrets, order)
	if err != nil {
		return err
	}

	var failures, notRolledBack []string
	for i, app := range order {
		if err := c.awaitAndPrint(ctx, app, changes[i]); ctx.Err() != nil {
			return err
		} else if err != nil {
			failures = append(failures, err.Error())
			if e, ok := errors.AsType[*client.ChangeError](err); ok && e.App.Version == changes[i].Response.From {
				notRolledBack = append(notRolledBack, app) // the rollback itself failed and was undone
			}
		}
	}

	if len(notRolledBack) > 0 {
		failures = append(failures, "rollback "+project+": these apps keep their new versions: "+strings.Join(notRolledBack, ", "))
	}
	if err := last.checkNoServicePruned(project); err != nil {
		failures = append(failures, err.Error())
	}
	if len(failures) > 0 {
		return reportAllFailures(c.cli, failures)
	}
	return c.checkProjectIsUp(ctx, project)
}

// earlierSecretVersions returns the versions of the secrets that the apps had before the last apply of their project.
func (c *rollbackCmd) earlierSecretVersions(ctx context.Context, project string, apps []string) (map[string]int, error) {
	versions, err := c.cli.mesh().EarlierValues(ctx, project, apps)
	if err != nil {
		return nil, fmt.Errorf("rollback %s: find the values of its last apply: %w", project, err)
	}
	return versions, nil
}

// checkProjectIsUp fails if an app of a project has no ready copy, although it should run. It first waits for the
// rollbacks that the mesh has begun by itself.
func (c *rollbackCmd) checkProjectIsUp(ctx context.Context, project string) error {
	if c.detach {
		return nil
	}
	c.awaitAutomaticRollbacks(ctx, project)

	list, err := c.cli.mesh().Apps(ctx)
	var down []string
	for _, st := range list {
		if st.Set == project && st.Ready == 0 && st.Want > 0 && st.State != topology.AppStopped && st.State != topology.AppSteady && !troubles.IsJob(st) {
			down = append(down, st.App)
		}
	}
	if len(down) > 0 {
		return fmt.Errorf("rollback %s: %s has no ready copy, and no version to go back to; apply the earlier files", project, strings.Join(down, ", "))
	}
	return err
}

// awaitAutomaticRollbacks returns when no app of a project is going back from a failed version, or after the timeout.
func (c *rollbackCmd) awaitAutomaticRollbacks(ctx context.Context, project string) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	isGoingBack := func(st topology.AppStatus) bool {
		return st.Set == project && st.Rollout.Failed != "" && st.Rollout.Outcome == "" && st.State != topology.AppStopped
	}
	for list, err := range c.cli.mesh().Watch(ctx, "") {
		if err != nil || !slices.ContainsFunc(list, isGoingBack) { // on error just stop: the caller reads the status again and reports it
			return
		}
	}
}

// lastApply describes the last apply that changed a project. It groups the apps of that apply by how a rollback must treat
// them.
type lastApply struct {
	index             uint64
	isFirst           bool         // this was the first apply: no app has a version from an earlier one
	updated           []intent.App // apps that the apply updated, and that can be rolled back
	alreadyRolledBack []string
	added             []string // Compose services that have no earlier version to return to
	retired           []string // removed services that remain as stubs, because other apps mount their volumes
	pruned            []string // services removed by that apply or a later one, and not declared again
	notes             []string // a message for each app that the rollback leaves at its version
}

// checkReversible returns an error if a rollback cannot undo the apply, because it would have to add or remove a service.
// The user must then apply the earlier files.
func (a lastApply) checkReversible(project string) error {
	switch {
	case len(a.retired) > 0:
		return fmt.Errorf("rollback %s: all apps stay as they are, because the last apply removed the service of %s; apply the earlier files",
			project, strings.Join(a.retired, ", "))
	case len(a.added) > 0 && len(a.updated)+len(a.alreadyRolledBack) == 0 && !a.isFirst:
		return fmt.Errorf("rollback %s: all apps stay as they are, because the last apply added %s and updated no other service; "+
			"apply the earlier files with --prune", project, strings.Join(a.added, ", "))
	}
	return nil
}

// checkNoServicePruned fails if the project lacks a service that it had before the apply.
func (a lastApply) checkNoServicePruned(project string) error {
	if len(a.pruned) == 0 {
		return nil
	}
	return fmt.Errorf("rollback %s: a rollback cannot bring back the pruned %s; apply the earlier files", project, phrase.List(a.pruned))
}

func (c *rollbackCmd) findLastApply(ctx context.Context, project string) (last lastApply, _ error) {
	in, err := c.cli.mesh().Declared(ctx, client.Selection{Set: project})
	if err != nil {
		return last, err
	}

	oldest := uint64(math.MaxUint64)
	for _, app := range in.Apps {
		list, err := c.cli.mesh().History(ctx, app.Name) // the history lists the newest version first
		if err != nil {
			return last, err
		}
		i := slices.IndexFunc(list, func(v api.AppVersion) bool { return !v.Back })
		if i < 0 {
			continue
		}

		oldest = min(oldest, list[len(list)-1].Index)
		if list[i].Index > last.index {
			last = lastApply{index: list[i].Index}
		}
		if list[i].Index == last.index {
			earlier, err := c.previousWorkingSpec(ctx, app.Name, list[i].Version, list)
			if err != nil {
				return last, err
			}
			last.classifyApp(app, list[i].Version, list, earlier)
			last.pruned = append(last.pruned, list[i].Pruned...)
		}
	}

	slices.Sort(last.pruned)
	last.pruned = slices.DeleteFunc(slices.Compact(last.pruned), func(name string) bool {
		return slices.ContainsFunc(in.Apps, func(app intent.App) bool { return app.Name == name })
	})
	last.isFirst = oldest == last.index
	return last, nil
}

// previousWorkingSpec returns the declaration of the app's last version that rolled out successfully, other than the applied
// version. It returns nil if there is none.
func (c *rollbackCmd) previousWorkingSpec(ctx context.Context, app, applied string, history []api.AppVersion) (*intent.App, error) {
	i := slices.IndexFunc(history, func(v api.AppVersion) bool { return v.Outcome == string(topology.OutcomeDone) && v.Version != applied })
	if i < 0 {
		return nil, nil
	}
	in, err := c.cli.mesh().Declared(ctx, client.Selection{Name: app, Version: history[i].Version})
	if err != nil || len(in.Apps) == 0 {
		return nil, err
	}
	return &in.Apps[0], nil
}

// classifyApp decides how a rollback must treat one app, and puts the app into the matching list. previousSpec is nil if no other
// version of the app has rolled out successfully.
func (a *lastApply) classifyApp(app intent.App, appliedVersion string, history []api.AppVersion, previousSpec *intent.App) {
	isCurrent := func(v api.AppVersion) bool { return v.Current && v.Version == appliedVersion }

	switch {
	case lending.ExistsOnlyForVolumes(app):
		a.retired = append(a.retired, app.Name)
	case !slices.ContainsFunc(history, isCurrent):
		a.alreadyRolledBack = append(a.alreadyRolledBack, app.Name)
	case app.Once:
		a.notes = append(a.notes, fmt.Sprintf("job %s keeps its new version; to run the earlier one, use ganglion rollback %[1]s", app.Name))
	// The previous version was only a stub that owned a shared volume, so there is nothing runnable to return to.
	case previousSpec != nil && lending.ExistsOnlyForVolumes(*previousSpec):
		a.notes = append(a.notes, app.Name+" keeps its version: before, it only kept a volume for other services")
		a.added = append(a.added, app.Name)
	case previousSpec == nil:
		a.notes = append(a.notes, app.Name+" keeps its version: it has no earlier one that was proved")
		if app.Service != "" {
			a.added = append(a.added, app.Name)
		}
	default:
		a.updated = append(a.updated, app)
	}
}
