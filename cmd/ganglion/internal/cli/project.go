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
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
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
	failures := joined.Unwrap()
	for _, failure := range failures[:len(failures)-1] {
		fmt.Fprintln(c.errs, textfile.Escaped(failure.Error()))
	}
	return failures[len(failures)-1]
}

// runProject stops, starts or restarts all apps of a project.
func (c *stopStartRestartCmd) runProject(ctx context.Context, project string) error {
	return reportJoined(c.cli, c.cli.mesh().ControlSet(ctx, client.Verb(c.verb), project, func(app string, change *client.Change[api.ApplyResponse]) error {
		return c.awaitAndPrint(ctx, target{app: app}, change)
	}))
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
	if err != nil {
		return err
	}

	var removed []string
	for _, ch := range change.Response.Changes {
		removed = append(removed, state.KeyOf(ch.Kind, ch.Name))
	}
	if err := awaitDeleted(ctx, c, project, change, removed, detach, timeout); err != nil {
		return err
	}

	secrets, _ := c.mesh().Secrets(ctx) // the project is deleted, also if the list cannot be read
	for _, x := range secrets {
		if !x.Until.IsZero() && naming.HasPrefix(project, x.Name) {
			fmt.Fprintf(c.out, "secret %s: kept until %s, and while a host keeps data of the project\n", x.Name, x.Until.Local().Format(time.DateOnly))
		}
	}
	return nil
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

// explainProjectStatus explains the apps of a project that are not steady, or were rolled back.
func explainProjectStatus(ctx context.Context, c *cli, project string, f *outputFormat) error {
	if f.isJSON() {
		return usagef("why %s -o json: name one app of the project, as in %[1]s/SERVICE", project)
	}
	all, _, err := c.mesh().Stale().Apps(ctx, "")
	if err != nil {
		return err
	}

	var steady []string
	status := describeStatusOnce(ctx, c)
	verdict, _ := c.assessHealth(ctx, all)
	for _, st := range appsInProject(all, project) {
		rolledBack := st.Rollout.Outcome == topology.OutcomeRolledBack && !st.Rollout.Dismissed // steady, but on its former version
		if st.State == topology.AppSteady && verdict.WorstSeverityOfApp(st) == troubles.Well && !rolledBack {
			steady = append(steady, st.App)
			continue
		}
		if err := printWhy(ctx, c, target{app: st.App}, f, status); err != nil {
			return err
		}
		fmt.Fprintln(c.out)
	}

	if len(steady) > 0 {
		fmt.Fprintf(c.out, "As declared: %s (ganglion why APP)\n", strings.Join(steady, ", "))
	}
	return nil
}
