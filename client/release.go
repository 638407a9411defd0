package client

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
)

// startSuccessors avoids downtime when new Compose services replace old ones. It applies the deployment without deleting
// anything, and waits until the apps are ready. The final commit deletes the old apps, which keep their routes and published
// ports until then. It does nothing if all apps have had a successful rollout already, or if old and new cannot run side by
// side.
func (dep *Deployment) startSuccessors(ctx context.Context) error {
	d := dep.decl
	if !d.Prune || d.Project == nil || d.CopyData {
		return nil
	}
	mesh, err := dep.existingApps(ctx)
	if err != nil {
		return err
	}
	leaving := append(retiringApps(d.Intents.Apps, mesh), d.Project.Dropped...)
	if !slices.ContainsFunc(leaving, func(app string) bool { return !mesh.stopped[app] }) {
		return nil
	}
	if found, err := dep.hasAppThatNeverWorked(ctx, mesh); err != nil || !found {
		return err
	}

	first := *dep
	first.committedChanges, first.decl.Prune, first.decl.Intents.Apps = nil, false, slices.Clone(d.Intents.Apps)
	first.decl.Intents.Apps = slices.DeleteFunc(first.decl.Intents.Apps, func(a intent.App) bool { return slices.Contains(leaving, a.Name) })
	for _, name := range leaving {
		for i, app := range first.decl.Intents.Apps {
			if sharesHostPort(app, mesh.specs[name]) {
				return nil
			}
			first.decl.Intents.Apps[i] = withoutConflicts(app, mesh.specs[name])
		}
	}

	// Dry-run the complete deployment, including its deletions, and start nothing if it would be refused.
	whole, err := dep.dryRun(ctx)
	if err == nil {
		err = dep.acceptRisks(whole.Risks)
	}
	if err != nil || len(whole.Refused)+len(dep.kept) > 0 {
		return err
	}
	first.decl.Accept, first.localRisks = dep.decl.Accept, nil

	dep.forgetAnswers()
	change, err := first.commitAndCopyData(ctx)
	if err != nil && slices.Contains([]api.Code{api.CodeRejected, api.CodeInvalid}, api.CodeOf(err)) {
		return nil // The leader rejects running old and new apps side by side. Let the final commit try the deployment in a single step.
	} else if err != nil {
		return err
	}
	dep.committedChanges = append(dep.committedChanges, change.Response.Changes...)
	// The leader sends these warnings only once, so the later Apply could not show them.
	for _, text := range api.TextsOf(change.Response.Risks, api.RiskClusterSize) {
		dep.client.notifyf(NoticeWarning, "%s", text)
	}

	versions := maps.Clone(change.Response.Versions)
	maps.DeleteFunc(versions, func(app, _ string) bool { return mesh.stopped[app] }) // do not wait for stopped apps; the caller starts them after Apply
	if change, err = newChange(dep.client, change.Response, nil, applyWaitCondition(versions, longestDeadline(d.Intents))); err == nil {
		_, err = change.Wait(ctx, d.Timeout)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was pruned, and %s runs on", err, phrase.List(leaving))
	}
	return nil
}

// retiringApps returns the apps whose Compose service was removed while other apps still mount their volumes. They may keep
// running until their replacements are ready. An app is left out if a replacement takes over a volume that it writes, since
// both must not run at once.
func retiringApps(apps []intent.App, existing existingApps) (names []string) {
	replaced := map[string]bool{}
	for _, app := range apps {
		for name, v := range app.Volumes { // order does not matter
			lender, lent, borrows := v.Lender(name)
			isNew := existing.specs[app.Name].Volumes[name].From != v.From
			if before := existing.specs[lender].Volumes[lent]; borrows && isNew && (!before.ReadOnly || !before.Shared) {
				replaced[lender] = true
			}
		}
	}

	for _, app := range apps {
		if lending.ExistsOnlyForVolumes(app) && !lending.ExistsOnlyForVolumes(existing.specs[app.Name]) && !replaced[app.Name] {
			names = append(names, app.Name)
		}
	}
	return names
}

// hasAppThatNeverWorked reports whether an app of the deployment is new, or has not worked since an earlier apply added it.
func (dep *Deployment) hasAppThatNeverWorked(ctx context.Context, existing existingApps) (bool, error) {
	for _, app := range dep.decl.Intents.Apps {
		if existing.isNewOrAwaitingData(app.Name) {
			return true, nil
		}
		worked, known := existing.worked[app.Name]
		if !known {
			history, err := dep.client.History(ctx, app.Name)
			if err != nil {
				return false, err
			}
			worked = slices.ContainsFunc(history, func(v api.AppVersion) bool { return v.Outcome == string(topology.OutcomeDone) })
		}
		if !worked && !existing.stopped[app.Name] {
			return true, nil
		}
	}
	return false, nil
}

// sharesHostPort reports whether two apps listen on the same port of their hosts.
func sharesHostPort(a, b intent.App) bool {
	for _, p := range a.Ports {
		for _, q := range b.Ports {
			if p.Static != 0 && p.Static == q.Static && a.Run.HostNetwork() && b.Run.HostNetwork() {
				return true
			}
		}
	}
	return false
}

// withoutConflicts returns app without the routes and the published ports that other also has.
func withoutConflicts(app, other intent.App) intent.App {
	app.Routes = slices.DeleteFunc(slices.Clone(app.Routes), func(r intent.Route) bool {
		return slices.ContainsFunc(other.Routes, func(o intent.Route) bool { return o.String() == r.String() })
	})
	app.Ports = maps.Clone(app.Ports)
	for name, p := range app.Ports {
		if p.Publish != "" && slices.ContainsFunc(slices.Collect(maps.Values(other.Ports)), func(o intent.Port) bool { return o.Publish == p.Publish }) {
			p.Publish, p.Count, p.Local = "", 0, false
			app.Ports[name] = p
		}
	}
	return app
}
