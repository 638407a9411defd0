package cli

import (
	"context"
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
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// rollbackCmd is one rollback command.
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
changed any. One-shot jobs and new apps stay, and are named.`,
		Args: args(cobra.ExactArgs(1)),
	}
	cmd.Flags().StringVar(&b.req.To, "to", "", "a version of ganglion history APP")
	cmd.Flags().BoolVar(&b.req.PartVolumes, "yes", false, "agree to a version that lacks a volume with files, or has it at another path")
	cmd.Flags().BoolVar(&b.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &b.timeout, "timeout", 2*time.Minute, "how long to wait without progress")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := c.selectApps(cmd.Context(), "rollback", args[0])
		if err = s.checkWhole("rollback", args[0], err); err != nil {
			return err
		}
		switch {
		case s.project == "":
			return b.run(cmd.Context(), s.app)
		case len(s.apps) == 1:
			return b.run(cmd.Context(), s.apps[0])
		case b.req.To != "":
			return usagef("rollback %s: --to takes a version of one app; name it, as in %[1]s/SERVICE", s.project)
		}
		return b.runProject(cmd.Context(), s.project)
	}
	return cmd
}

func (b *rollbackCmd) run(ctx context.Context, app string) error {
	change, err := b.commit(ctx, app)
	if err != nil {
		return err
	}
	list, _ := b.cli.mesh().Apps(ctx) // the rollback stands without the note
	if i := slices.IndexFunc(list, func(st topology.AppStatus) bool { return st.App == app }); i >= 0 && len(list[i].Ahead) > 0 {
		printNotes(b.cli, []string{topology.AheadReason(list[i].Ahead) + "; ganglion rollback APP takes one back"})
	}
	return b.await(ctx, app, change)
}

// commit asks for the rollback of an app, and prints what it changes.
func (b *rollbackCmd) commit(ctx context.Context, app string) (*client.Change[api.RollbackResponse], error) {
	change, err := b.cli.mesh().RollbackWith(ctx, app, b.req)
	if err != nil {
		return nil, err
	}
	resp := change.Response
	version := resp.Versions[app]
	printWarnings(b.cli, resp.BackupWarnings...)
	switch {
	case resp.GivenUp != "":
		fmt.Fprintf(b.cli.out, "nothing to roll back: version %s of %s was given up already, for version %s: %s\n", resp.GivenUp, app, version, textfile.OneLine(resp.Why))
		if resp.Earlier != "" {
			fmt.Fprintf(b.cli.out, "an earlier version: ganglion rollback %s --to %s\n", app, resp.Earlier)
		}
	case resp.From == "" || resp.From == version: // an agent of an earlier release; or it was on its way there
		fmt.Fprintf(b.cli.out, "%s goes back to version %s\n", app, version)
	default:
		fmt.Fprintf(b.cli.out, "%s goes back from version %s to version %s\n", app, resp.From, version)
		printChanges(b.cli, resp.Changes, b.cli.mesh().CompareSources(ctx, resp.Changes)...)
	}
	return change, nil
}

// await waits for a committed rollback, and prints its outcome.
func (b *rollbackCmd) await(ctx context.Context, app string, change *client.Change[api.RollbackResponse]) error {
	if b.detach || change.Response.GivenUp != "" {
		return nil
	}
	result, err := change.Wait(ctx, b.timeout)
	if err != nil {
		return fmt.Errorf("rollback %s: %w", app, err)
	}
	if waiting := b.cli.waitingLines(ctx, result.Apps); len(waiting) > 0 {
		fmt.Fprintln(b.cli.out, waiting[0])
		return nil
	}
	fmt.Fprintf(b.cli.out, "%s %s %s\n", app, change.Response.Versions[app], statustext.Steady(result.Apps[0].Kind))
	return nil
}

// runProject takes back the last apply of a project, each app before those that it needs. An app that
// cannot go back does not keep the others from it.
func (b *rollbackCmd) runProject(ctx context.Context, project string) error {
	apps, err := b.lastApplied(ctx, project)
	if err != nil {
		return err
	}
	if len(apps) == 0 {
		fmt.Fprintf(b.cli.out, "nothing to roll back: no app of %s has a version of its last apply and an earlier one (ganglion history APP)\n", project)
		return nil
	}
	var failures, ahead []string
	order := slices.Concat(waves(apps)...)
	changes := make([]*client.Change[api.RollbackResponse], len(order))
	for i, app := range order {
		if changes[i], err = b.commit(ctx, app); err != nil {
			failures, ahead = append(failures, err.Error()), append(ahead, app)
		}
	}
	for i, app := range order {
		if changes[i] == nil {
			continue
		}
		if err := b.await(ctx, app, changes[i]); ctx.Err() != nil {
			return err
		} else if err != nil {
			failures = append(failures, err.Error())
			if e, ok := errors.AsType[*client.ChangeError](err); ok && e.App.Version == changes[i].Response.From {
				ahead = append(ahead, app) // the earlier version has failed
			}
		}
	}
	if len(ahead) > 0 {
		failures = append(failures, "rollback "+project+": these apps keep their new versions: "+strings.Join(ahead, ", "))
	}
	return failWithAll(b.cli, failures)
}

// lastApplied returns the apps that have their versions from the last apply of a project that changed
// any. It prints and leaves out those that cannot go back.
func (b *rollbackCmd) lastApplied(ctx context.Context, project string) (apps []intent.App, err error) {
	in, err := b.cli.mesh().Declared(ctx, client.Selection{Set: project})
	if err != nil {
		return nil, err
	}
	var last uint64
	var notes []string
	for _, app := range in.Apps {
		list, err := b.cli.mesh().History(ctx, app.Name) // the newest first
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(list, func(v api.AppVersion) bool { return !v.Back })
		if i < 0 || list[i].Index < last {
			continue
		}
		applied := list[i]
		if applied.Index > last {
			last, apps, notes = applied.Index, nil, nil
		}
		switch {
		case !slices.ContainsFunc(list, func(v api.AppVersion) bool { return v.Current && v.Version == applied.Version }): // it has gone back already
		case app.Once:
			notes = append(notes, fmt.Sprintf("job %s keeps its new version; to run the earlier one, use ganglion rollback %[1]s", app.Name))
		case !slices.ContainsFunc(list, func(v api.AppVersion) bool {
			return v.Outcome == string(topology.OutcomeDone) && v.Version != applied.Version
		}):
			notes = append(notes, app.Name+" keeps its version: it has no earlier one that was proved")
		default:
			apps = append(apps, app)
		}
	}
	printNotes(b.cli, notes)
	return apps, nil
}
