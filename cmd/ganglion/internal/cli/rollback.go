package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// rollbackCmd holds the flags of one run of ganglion rollback.
type rollbackCmd struct {
	cli     *cli
	req     api.RollbackRequest
	risks   riskPrompt
	detach  bool
	verbose bool
	timeout time.Duration
}

func rollbackCommand(c *cli) *cobra.Command {
	b := &rollbackCmd{cli: c, risks: riskPrompt{cli: c, operation: "rollback"}}
	cmd := &cobra.Command{
		Use: "rollback APP | PROJECT", Short: "Take an app or a project back to an earlier version",
		Long: `Takes an app back to the last version that was proved, or with --to to another
one of its history. These fields go back: run, ports, resources, checks, secrets and
the volumes with a path. count, place, update and the like stay as they were last applied.

A version that failed and was rolled back by the mesh is gone already: then nothing
is changed, unless --to names an earlier one.

A project returns to the last good release before the present one, or with --to to
another release of its history. Its apps and scheduled jobs get the versions of that
release, and the secrets that came with an apply get its values. If one cannot go
back, none does. One-shot jobs and newer apps stay, and are named. It exits with 1 if
an app of the project is down afterwards, if a service was pruned since, or if the
later releases only added or replaced services.

A rollback that changes a secret of an app with data, or ends a backup, is refused.
So is one that needs an old secret, or that goes back over a migration with --to.
A terminal is asked; a script gets exit 1 and the --accept KIND to add.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().StringVar(&b.req.To, "to", "", "a version of ganglion history APP, or a release of ganglion history PROJECT")
	cmd.Flags().BoolVar(&b.req.PartVolumes, "yes", false, "do not ask, and agree to a version that lacks a volume with files, or has it at another path")
	b.risks.addFlag(cmd)
	cmd.Flags().BoolVar(&b.detach, "detach", false, "return when the change is committed")
	addVerboseFlag(cmd, &b.verbose)
	durationFlag(cmd, &b.timeout, "timeout", 2*time.Minute, "how long to wait without progress")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !b.verbose {
			c.hideValues()
		}
		s, err := c.selectApps(cmd.Context(), "rollback", args[0])
		if err = s.requireWholeApp("rollback", args[0], err); err != nil {
			return err
		}
		release := parseReleaseNumber(b.req.To)
		switch {
		case s.project == "":
			return b.run(cmd.Context(), s.app)
		case release != 0:
			b.req.To = ""
		case len(s.apps) == 1 && b.req.To != "":
			return b.run(cmd.Context(), s.apps[0])
		case b.req.To != "":
			return usagef("rollback %s: --to takes the number of a release (ganglion history %[1]s); for a version, name its app, as in %[1]s/SERVICE", s.project)
		}
		return b.rollBackProject(cmd.Context(), s.project, release)
	}
	return cmd
}

// run rolls back one app.
func (c *rollbackCmd) run(ctx context.Context, app string) error {
	var change *client.Change[api.RollbackResponse]
	err := c.risks.send(c.req.PartVolumes, func(accept []api.RiskKind) (err error) {
		c.req.Accept = accept
		change, err = c.cli.mesh().Rollback(ctx, app, c.req)
		return err
	})
	if err != nil {
		return err
	}

	c.printRollback(ctx, app, change.Response)
	list, _ := c.cli.mesh().Apps(ctx) // ignore the error: the list is needed only for the note below
	if i := slices.IndexFunc(list, func(st topology.AppStatus) bool { return st.App == app }); i >= 0 && len(list[i].Ahead) > 0 {
		printNotes(c.cli, []string{state.DescribeAppsNotRolledBack(list[i].Ahead) + "; ganglion rollback APP takes one back"})
	}
	if c.detach || change.Response.GivenUp != "" {
		return nil
	}

	result, err := change.Wait(ctx, c.timeout)
	if err != nil {
		return fmt.Errorf("rollback %s: %w", app, err)
	}
	c.printOutcome(ctx, result)
	return nil
}

// rollBackProject returns a project to a release, or for 0 to the last good one.
func (c *rollbackCmd) rollBackProject(ctx context.Context, project string, release int) error {
	var change *client.SetChange[api.SetRollbackResponse]
	err := c.risks.send(c.req.PartVolumes, func(accept []api.RiskKind) (err error) {
		c.req.Accept = accept
		change, err = c.cli.mesh().RollbackSet(ctx, project, api.SetRollbackRequest{RollbackRequest: c.req, Release: release})
		return err
	})
	if code := api.CodeOf(err); len(client.RisksOf(err)) == 0 && slices.Contains([]api.Code{api.CodeRejected, api.CodeDenied, api.CodeNotFound}, code) {
		return fmt.Errorf("%w; nothing was changed", err)
	} else if err != nil {
		return err
	}

	resp := change.Response
	c.risks.printUnasked(resp.Risks)
	if resp.Release != 0 {
		fmt.Fprintf(c.cli.out, "%s returns to release %d; this is release %d\n", project, resp.RollbackTo, resp.Release)
	}
	for _, kept := range resp.Kept {
		printNotes(c.cli, []string{kept.String()})
	}
	if len(resp.Apps)+len(resp.Secrets) == 0 {
		fmt.Fprintf(c.cli.out, "nothing to roll back: no app of %s has another version to return to (ganglion history %[1]s)\n", project)
	}
	for _, name := range slices.Sorted(maps.Keys(resp.Secrets)) {
		fmt.Fprintf(c.cli.out, "secret %s goes back to its value v%d\n", name, resp.Secrets[name])
	}
	for _, app := range resp.Apps {
		c.printRollback(ctx, app.App, app.RollbackResponse)
	}
	if c.detach {
		return reportJoined(c.cli, change.Shortfall())
	}

	done, err := change.Wait(ctx, c.timeout)
	for _, part := range done {
		c.printOutcome(ctx, part.Result)
	}
	return reportJoined(c.cli, err)
}

func (c *rollbackCmd) printRollback(ctx context.Context, app string, resp api.RollbackResponse) {
	version := resp.Versions[app]
	c.risks.printUnasked(slices.DeleteFunc(resp.AllRisks(), func(r api.Risk) bool { return r.Kind == api.RiskVolumeFiles })) // the client reports those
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

// printOutcome prints the state of an app whose rollback has succeeded.
func (c *rollbackCmd) printOutcome(ctx context.Context, result client.Result) {
	if waiting := c.cli.describeUnplacedCopies(ctx, result.Apps); len(waiting) > 0 {
		fmt.Fprintln(c.cli.out, waiting[0])
		return
	}
	st := result.Apps[0]
	fmt.Fprintf(c.cli.out, "%s %s %s\n", st.App, st.Version, statustext.SuccessPhraseForKind(st.Kind))
}
