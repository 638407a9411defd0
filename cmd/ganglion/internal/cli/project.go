package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// This file implements the commands that act on all apps of a project.

// appsInProject returns the statuses of a project's apps.
func appsInProject(list []topology.AppStatus, project string) []topology.AppStatus {
	return slices.DeleteFunc(slices.Clone(list), func(st topology.AppStatus) bool { return st.Set != project })
}

// reportJoined prints each but the last of the errors that errors.Join has joined, and returns the last.
func reportJoined(c *cli, err error) error {
	joined, ok := err.(interface{ Unwrap() []error }) //nolint:errorlint // only the outermost error is a list of failures
	if !ok {
		return err
	}
	var failures []string
	for _, failure := range joined.Unwrap() {
		failures = append(failures, failure.Error())
	}
	return reportAllFailures(c, failures)
}

// runProject stops, starts or restarts all apps of a project. Stopping takes each app before the apps that it depends on.
// Restarting uses the reverse order, and skips jobs. Starting takes all apps at once, because their "after" fields already
// order the start.
func (c *stopStartRestartCmd) runProject(ctx context.Context, project string) error {
	in, err := c.cli.mesh().Declared(ctx, client.Selection{Set: project})
	if err != nil {
		return err
	}
	if c.verb == "restart" {
		in.Apps = slices.DeleteFunc(in.Apps, func(app intent.App) bool { return app.Once || app.Schedule != "" })
		if len(in.Apps) == 0 {
			return usagef("restart %s: the project has only jobs; name the one to run again", project)
		}
	}

	order := state.DependencyWaves(in.Apps)
	if c.verb != "stop" {
		slices.Reverse(order)
	}
	if c.verb == "start" {
		order = [][]string{slices.Concat(order...)}
	}

	// Each wave waits for the one before, so the leader first checks all of them.
	all, _ := c.newBatch(project, slices.Concat(order...))
	if err := all.Check(ctx); err != nil {
		return err
	}

	var failures []string
	for n, wave := range order {
		batch, changes := c.newBatch("", wave)
		if err := batch.Commit(ctx); err != nil {
			if len(order) == 1 {
				return err
			}
			printWarnings(c.cli, failures...)
			return fmt.Errorf("%w; left to %s: %s", err, c.verb, strings.Join(slices.Concat(order[n:]...), ", "))
		}
		for i, app := range wave {
			if err := c.awaitAndPrint(ctx, target{app: app}, changes[i]); ctx.Err() != nil {
				return err
			} else if err != nil {
				failures = append(failures, err.Error())
			}
		}
	}
	return reportAllFailures(c.cli, failures)
}

// newBatch returns a batch that stops, starts or restarts apps, and the change of each app.
func (c *stopStartRestartCmd) newBatch(project string, apps []string) (batch *client.Batch, changes []*client.Change[api.ApplyResponse]) {
	batch = c.cli.mesh().NewBatch(project)
	for _, app := range apps {
		changes = append(changes, batch.Control(client.Verb(c.verb), app))
	}
	return batch, changes
}

// deleteProject deletes all apps and other objects of a project, after a single confirmation prompt.
func deleteProject(ctx context.Context, c *cli, project string, yes, detach bool, timeout time.Duration) error {
	in, err := c.mesh().Declared(ctx, client.Selection{Set: project})
	if err != nil {
		return err
	}

	keys := state.KeysOf(in)
	if !yes {
		fmt.Fprintf(c.errs, "project %s has %s\n", project, strings.Join(keys, ", "))
		printKeptData(c.errs, findAppData(ctx, c, func(d topology.AppData) bool { return slices.Contains(keys, d.App) }))
	}
	if err := c.confirm(yes, "delete "+project, fmt.Sprintf("Stop all copies of project %s and remove its %s with their state?",
		project, declarationCounts(in))); err != nil {
		return err
	}

	change, err := c.mesh().DeleteSet(ctx, project)
	if isCode(err, api.CodeDenied) && len(in.Apps) > 0 { // an operator limited to named apps may not prune, and must name them
		return deleteAppsOfProject(ctx, c, project, slices.Concat(state.DependencyWaves(in.Apps)...), detach, timeout)
	} else if err != nil {
		return err
	}

	var removed []string
	for _, ch := range change.Response.Changes {
		removed = append(removed, state.KeyOf(ch.Kind, ch.Name))
	}
	return awaitDeleted(ctx, c, project, change, removed, detach, timeout)
}

func deleteAppsOfProject(ctx context.Context, c *cli, project string, apps []string, detach bool, timeout time.Duration) error {
	batch := c.mesh().NewBatch(project)
	var changes []*client.Change[api.ApplyResponse]
	for _, app := range apps {
		changes = append(changes, batch.Delete(app))
	}
	if err := batch.Commit(ctx); err != nil {
		return err
	}

	var failures []string
	for i, app := range apps {
		if err := awaitDeleted(ctx, c, app, changes[i], []string{app}, detach, timeout); ctx.Err() != nil {
			return err
		} else if err != nil {
			failures = append(failures, err.Error())
		}
	}
	return reportAllFailures(c, failures)
}

// printPublishedPorts prints the addresses at which the published ports of apps answer.
func printPublishedPorts(c *cli, list []topology.AppStatus, v troubles.Verdict) {
	for _, st := range list {
		i := slices.IndexFunc(st.Copies, func(cp topology.CopyStatus) bool {
			return cp.Ready && !slices.ContainsFunc(v.TroublesOfHost(cp.Host), func(t troubles.Trouble) bool { return t.App == st.App })
		})
		if st.Service == nil || i < 0 {
			continue
		}
		for _, port := range slices.Sorted(maps.Keys(st.Service.Published)) {
			if at := st.Service.PublishedAt(st.Copies[i], port); at.IsValid() {
				fmt.Fprintf(c.out, "%s answers at %s (port %s)\n", st.App, at, textfile.OneLine(port))
			}
		}
	}
}

// explainProjectStatus explains the apps of a project that are not steady.
func explainProjectStatus(ctx context.Context, c *cli, project string, f *outputFormat) error {
	if f.isJSON() {
		return usagef("why %s -o json: name one app of the project, as in %[1]s/SERVICE", project)
	}
	all, _, err := c.mesh().Stale().Apps(ctx, "")
	if err != nil {
		return err
	}

	var steady []string
	verdict, _ := c.assessHealth(ctx, all)
	for _, st := range appsInProject(all, project) {
		if st.State == topology.AppSteady && verdict.WorstSeverityOfApp(st) == troubles.Well {
			steady = append(steady, st.App)
			continue
		}
		if err := printWhy(ctx, c, target{app: st.App}, f); err != nil {
			return err
		}
		fmt.Fprintln(c.out)
	}

	if len(steady) > 0 {
		fmt.Fprintf(c.out, "As declared: %s (ganglion why APP)\n", strings.Join(steady, ", "))
	}
	return nil
}
