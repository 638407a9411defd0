package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/engine"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// engines are the engines of this machine, as a Compose project that moves in has found them.
type engines struct {
	project engine.Project
	all     []*engine.Engine // those that have answered
	home    *engine.Engine   // the first that has the project, or nil
	failed  error            // of the first that is installed and has not answered
}

// engineCommands returns the paths of the engines to ask, by name.
func (c *Client) engineCommands() (map[string]string, error) {
	chosen, _ := c.cfg.LookupEnv("GANGLION_ENGINE")
	paths := map[string]string{}
	for _, name := range engine.Names() {
		if path := c.lookPath(name); path != "" && (chosen == "" || chosen == name) {
			paths[name] = path
		} else if chosen != name && filepath.Base(chosen) == name {
			paths[name], _ = filepath.Abs(chosen) // without a working directory, the engine does not answer
		}
	}
	if len(paths) == 0 && chosen != "" && chosen != "none" {
		return nil, api.Invalidf("GANGLION_ENGINE is %s; write docker or podman if it is in PATH, the path of one of them, or none", textfile.AsTyped(chosen))
	}
	return paths, nil
}

// askEngines sets dep.engines.
func (dep *Deployment) askEngines(ctx context.Context, paths map[string]string) error {
	e := &dep.engines
	e.project = dep.decl.Project.engine
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		found, err := engine.Open(ctx, name, paths[name])
		if err != nil {
			e.failed = cmp.Or(e.failed, err)
			continue
		}
		if e.all = append(e.all, found); e.home == nil && found.Has(e.project) {
			e.home = found
		}
	}
	return ctx.Err()
}

// resolveProject resolves the images of the deployment, and looks for its data in the engines. Without
// CopyData it asks them only if the deployment makes a volume.
func (dep *Deployment) resolveProject(ctx context.Context) error {
	d := &dep.decl
	if d.Project == nil || d.Project.engine.Name == "" {
		return dep.images.resolveOnline(ctx, &d.Intents)
	}
	paths, err := dep.client.engineCommands()
	if err != nil {
		return err
	}
	if d.CopyData {
		return dep.prepareMoveIn(ctx, paths)
	}
	if err := dep.images.resolveOnline(ctx, &d.Intents); err != nil || len(paths) == 0 {
		return err
	}
	mesh, err := dep.client.presentApps(ctx)
	if err != nil || len(dep.startingEmpty(mesh, nil)) == 0 {
		return err
	}
	if err = dep.askEngines(ctx, paths); err == nil {
		dep.reportLeft(mesh)
	}
	return err
}

func (dep *Deployment) prepareMoveIn(ctx context.Context, paths map[string]string) error {
	mesh, err := dep.client.presentApps(ctx)
	if err != nil {
		return err
	}
	if err := cmp.Or(dep.askEngines(ctx, paths), dep.checkSource(mesh)); err != nil {
		return err
	}
	if err := dep.takeImages(ctx, mesh); err != nil {
		return err
	}
	if err := dep.images.resolveOnline(ctx, &dep.decl.Intents); err != nil {
		return err
	}
	if err = dep.checkSource(mesh); err == nil { // the images may have added volumes
		dep.reportUncopied(mesh)
	}
	return err
}

// startingEmpty returns the new volumes that get no files from a source or a transfer, as APP:VOLUME.
func (dep *Deployment) startingEmpty(mesh presentApps, list []transfer) (names []string) {
	for _, a := range dep.decl.Intents.Apps {
		for _, name := range slices.Sorted(maps.Keys(a.Volumes)) {
			filled := slices.ContainsFunc(list, func(t transfer) bool { return t.app == a.Name && t.volume == name })
			if v := a.Volumes[name]; v.Path != "" && v.From == "" && v.Source == "" && !filled && mesh.awaits(a.Name, name) {
				names = append(names, a.Name+":"+name)
			}
		}
	}
	return names
}

// LeavesData reports whether Apply would start a volume empty for which Docker or podman has files,
// or for which Declaration.CopyData has found none. Prepare has named such volumes in warnings.
func (dep *Deployment) LeavesData() bool { return dep.leavesData }

// reportLeft warns of the volumes of an engine that stay behind.
func (dep *Deployment) reportLeft(mesh presentApps) {
	list, _ := dep.transfers()
	for _, t := range list {
		if !mesh.has(t.app, t.volume) {
			dep.leavesData = true
			dep.client.notifyf(NoticeWarning, "%s: volume %s starts empty, and its data stays in %s; apply --copy-data brings it along", t.app, t.volume, t.copies[0])
		}
	}
	if e := dep.engines; e.home == nil && e.failed != nil {
		dep.client.notifyf(NoticeNote, "new volumes start empty; whether an engine has data for them is not known: %v", e.failed)
	}
}

// checkSource fails if the engine that is the only possible source of new volumes does not answer, and
// if an interrupted copy has lost its source.
func (dep *Deployment) checkSource(mesh presentApps) error {
	list, _ := dep.transfers()
	e, empty := dep.engines, strings.Join(dep.startingEmpty(mesh, list), ", ")
	resumed := slices.ContainsFunc(dep.decl.Intents.Apps, func(a intent.App) bool { return slices.Contains(mesh.waiting, a.Name) })
	switch {
	case empty == "" || e.home != nil:
	case e.failed != nil && (resumed || len(list) == 0):
		return fmt.Errorf("copy data: %w; start the engine or run the command as root, or set GANGLION_ENGINE=none if it has no data", e.failed)
	case resumed && len(list) == 0:
		return fmt.Errorf("copy data: this machine has no files for %s; repeat the command where it was interrupted, or run the apps as they are: ganglion start %s", empty, dep.decl.Set)
	}
	return nil
}

// reportUncopied warns of what CopyData cannot bring along.
func (dep *Deployment) reportUncopied(mesh presentApps) {
	warn := func(format string, args ...any) {
		dep.leavesData = true
		dep.client.notifyf(NoticeWarning, format, args...)
	}
	list, homeless := dep.transfers()
	for _, h := range homeless {
		if mesh.arriving(h.app) {
			warn("%s: %s is not copied, because the app has no volume of its own at %s; list that path in the volumes of the service", h.app, h.Part, textfile.AsTyped(h.At))
		}
	}
	switch e, empty := dep.engines, strings.Join(dep.startingEmpty(mesh, list), ", "); {
	case empty == "":
	case e.home != nil:
		warn("%s has no data for these volumes, so they start empty: %s", e.home.Name, empty)
	case e.failed != nil:
		warn("these volumes start empty: %s; %v", empty, e.failed)
	default:
		warn("no engine of this machine has project %s, so these volumes start empty: %s", textfile.AsTyped(e.project.Name), empty)
	}
}
