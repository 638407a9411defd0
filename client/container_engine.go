package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/docker"
)

// localEngines holds the container engines (Docker, podman) of this machine, as queried for the import of a Compose
// project.
type localEngines struct {
	project     docker.Project
	all         []*docker.Engine // the container engines that have answered
	withProject *docker.Engine   // the first engine that has the Compose project, or nil
	firstErr    error            // the error of the first engine that is installed but did not answer
}

// remoteSource returns the engine of another machine on which the project may have run, or nil.
func (e localEngines) remoteSource() *docker.Engine {
	for _, found := range e.all {
		if found.IsRemote() && (e.withProject == nil || e.withProject == found) {
			return found
		}
	}
	return nil
}

// containerEnginePaths returns the executable paths of the container engines to query, by engine name.
func (c *Client) containerEnginePaths() (map[string]string, error) {
	chosen, _ := c.cfg.LookupEnv("GANGLION_ENGINE")
	paths := map[string]string{}
	for _, name := range docker.ContainerEngineCommands() {
		if path := c.lookPath(name); path != "" && (chosen == "" || chosen == name) {
			paths[name] = path
		} else if chosen != name && filepath.Base(chosen) == name {
			paths[name], _ = filepath.Abs(chosen) // if this fails, the path stays empty and the engine counts as not answering
		}
	}
	if len(paths) == 0 && chosen != "" && chosen != "none" {
		return nil, api.Invalidf("GANGLION_ENGINE is %s; write docker or podman if it is in PATH, the path of one of them, or none",
			textfile.QuoteArgForMessage(chosen))
	}
	return paths, nil
}

// queryContainerEngines queries the container engines at paths, and stores the results in dep.engines. Only an apply with CopyData
// may start a stopped Docker through its socket.
func (dep *Deployment) queryContainerEngines(ctx context.Context, paths map[string]string) error {
	e := &dep.engines
	e.project = dep.decl.Project.engine
	mayStart := dep.decl.CopyData && !dep.planOnly
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		if name == "docker" && !mayStart && docker.AwaitsSocketActivation(dep.client.cfg.LookupEnv) {
			e.firstErr = cmp.Or(e.firstErr, errors.New("docker is stopped, and a question would start it"))
			continue
		}
		found, err := docker.Open(ctx, name, paths[name])
		if err != nil {
			e.firstErr = cmp.Or(e.firstErr, err)
			continue
		}
		if e.all = append(e.all, found); e.withProject == nil && found.HasContainersOrVolumesOf(e.project) {
			e.withProject = found
		}
	}
	return ctx.Err()
}

// resolveProject resolves the images of the deployment, and looks for a Compose project's data in Docker and podman.
// Without CopyData it queries those engines only if the deployment creates a volume.
func (dep *Deployment) resolveProject(ctx context.Context) error {
	d := &dep.decl
	if d.Project != nil && hasImages(d.Intents) {
		deployed, err := dep.readDeployed(ctx)
		if err != nil {
			return err
		}
		dep.images.listed = deployed.Images
	}
	if d.Project == nil || d.Project.engine.Name == "" {
		return dep.images.resolveOnline(ctx, &d.Intents)
	}

	paths, err := dep.client.containerEnginePaths()
	if err != nil {
		return err
	}
	if d.CopyData {
		return dep.prepareContainerImport(ctx, paths)
	}

	if err := dep.images.resolveOnline(ctx, &d.Intents); err != nil || len(paths) == 0 {
		return err
	}
	mesh, err := dep.existingApps(ctx)
	if err != nil || len(dep.volumesStartingEmpty(mesh, nil)) == 0 {
		return err
	}

	if err = dep.queryContainerEngines(ctx, paths); err == nil {
		dep.findDataLeftBehind(mesh)
	}
	return err
}

func (dep *Deployment) prepareContainerImport(ctx context.Context, enginePaths map[string]string) error {
	mesh, err := dep.existingApps(ctx)
	if err != nil {
		return err
	}
	if err := cmp.Or(dep.queryContainerEngines(ctx, enginePaths), dep.checkDataSource(mesh)); err != nil {
		return err
	}

	if err := dep.importLocalContainerImages(ctx, mesh); err != nil {
		return err
	}
	if err := dep.images.resolveOnline(ctx, &dep.decl.Intents); err != nil {
		return err
	}
	if err = dep.checkDataSource(mesh); err == nil { // check again, because the images may have added volumes
		dep.findUncopiedData(mesh)
	}
	return err
}

// volumesStartingEmpty returns the new volumes that get no files from a source or a transfer, as APP:VOLUME.
func (dep *Deployment) volumesStartingEmpty(existing existingApps, list []volumeTransfer) (names []string) {
	for _, a := range dep.decl.Intents.Apps {
		for _, name := range slices.Sorted(maps.Keys(a.Volumes)) {
			filled := slices.ContainsFunc(list, func(t volumeTransfer) bool { return t.app == a.Name && t.volume == name })
			if v := a.Volumes[name]; v.Path != "" && v.From == "" && v.Source == "" && !filled && existing.volumeNeedsInitialData(a.Name, name) {
				names = append(names, a.Name+":"+name)
			}
		}
	}
	return names
}

func (dep *Deployment) addEngineRisk(app, format string, args ...any) {
	dep.localRisks = append(dep.localRisks, api.NewRisks(api.RiskEngineData, app, fmt.Sprintf(format, args...))...)
}

// findDataLeftBehind adds a risk for each new volume that starts empty although Docker or podman has data for it.
func (dep *Deployment) findDataLeftBehind(existing existingApps) {
	list, _ := dep.volumeTransfers()
	for _, t := range list {
		if !existing.hasVolume(t.app, t.volume) {
			dep.addEngineRisk(t.app, "%s: volume %s starts empty, and its data stays in %s; apply --copy-data brings it along", t.app, t.volume, t.copies[0])
		}
	}
	if e := dep.engines; e.withProject == nil && e.firstErr != nil {
		dep.client.notifyf(NoticeNote, "new volumes start empty; whether an engine has data for them is not known: %v", e.firstErr)
	}
}

// checkDataSource verifies that the data for new volumes can be imported. It fails if Docker or podman might have the data
// but does not respond. It also fails if the user resumes an interrupted import on a machine without the files.
func (dep *Deployment) checkDataSource(existing existingApps) error {
	list, _ := dep.volumeTransfers()
	e, empty := dep.engines, strings.Join(dep.volumesStartingEmpty(existing, list), ", ")
	resumed := slices.ContainsFunc(dep.decl.Intents.Apps, func(a intent.App) bool { return slices.Contains(existing.awaitingData, a.Name) })
	switch {
	case e.withProject != nil:
	case e.firstErr != nil && (empty != "" || slices.ContainsFunc(list, func(t volumeTransfer) bool { return existing.volumeNeedsInitialData(t.app, t.volume) })):
		return fmt.Errorf("copy data: %w; start the engine or run the command as root, or set GANGLION_ENGINE=none if it has no data", e.firstErr)
	case empty != "" && resumed && len(list) == 0:
		return fmt.Errorf("copy data: this machine has no files for %s; repeat the command where it was interrupted, or run the apps as they are: ganglion start %s",
			empty, dep.decl.Set)
	}
	return nil
}

// findUncopiedData adds risks for volumes whose data cannot be imported. It also warns about old containers whose restart
// policy would make Docker or podman run them alongside the new apps.
func (dep *Deployment) findUncopiedData(existing existingApps) {
	if e := dep.engines; e.withProject != nil && len(e.withProject.ContainersWithRestartAlways(e.project)) > 0 {
		dep.client.notifyf(NoticeWarning, "%s starts these containers again with its daemon, beside the apps; after the move, run: %[1]s update --restart=no %s",
			e.withProject.Name, strings.Join(e.withProject.ContainersWithRestartAlways(e.project), " "))
	}

	list, unmatched := dep.volumeTransfers()
	for _, h := range unmatched {
		if existing.isNewOrAwaitingData(h.app) {
			dep.addEngineRisk(h.app, "%s: %s is not copied, because the app has no volume of its own at %s; list that path in the volumes of the service",
				h.app, h.VolumeSource, textfile.QuoteArgForMessage(h.At))
		}
	}

	if remote := dep.engines.remoteSource(); remote != nil {
		for _, t := range list {
			if src := t.copies[0][0]; src.IsLocalDir() && existing.volumeNeedsInitialData(t.app, t.volume) {
				dep.addEngineRisk(t.app, "%s: volume %s gets the files of this machine's %s, although %s runs on another machine; if the data is there, run the command there",
					t.app, t.volume, src, remote.Name)
			}
		}
	}

	switch e, empty := dep.engines, strings.Join(dep.volumesStartingEmpty(existing, list), ", "); {
	case empty == "":
	case e.withProject != nil:
		dep.client.notifyf(NoticeWarning, "%s has no data for these volumes, so they start empty: %s", e.withProject.Name, empty)
	default:
		dep.addEngineRisk("", "no engine of this machine has project %s, so these volumes start empty: %s", textfile.QuoteArgForMessage(e.project.Name), empty)
	}
}
