package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/filecopy"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/docker"
)

// LocalData is a local directory whose files become the initial content of a volume. If the app runs an image, the files
// keep their numeric owners.
type LocalData struct{ App, Volume, Dir string }

// placeTimeout is how long an app that is to receive data may take to be placed on hosts.
const placeTimeout = 30 * time.Second

// volumeTransfer describes the files to copy into one volume as its initial content.
type volumeTransfer struct {
	app, volume string
	copies      []docker.VolumeSources // one entry per copy of the app; the last entry serves all further copies
}

// unmatchedVolume is a Docker or podman volume for which the app declares no volume of its own.
type unmatchedVolume struct {
	app string
	docker.VolumeSource
}

// volumeTransfers returns the local directories and container-engine volumes that can fill the deployment's volumes, and
// the engine volumes that match no volume of an app.
func (dep *Deployment) volumeTransfers() (list []volumeTransfer, unmatched []unmatchedVolume) {
	for _, a := range dep.decl.Intents.Apps {
		dirs, found := map[string]string{}, map[string][]docker.VolumeSources{}
		for _, d := range dep.decl.Data {
			if d.App == a.Name && dep.decl.CopyData {
				dirs[d.Volume], found[d.Volume] = d.Dir, []docker.VolumeSources{{{Dir: d.Dir}}}
			}
		}
		if e := dep.engines; e.withProject != nil {
			var parts []docker.VolumeSource
			found, parts = e.withProject.FindVolumeSources(e.project, a, dirs)
			for _, p := range parts {
				unmatched = append(unmatched, unmatchedVolume{a.Name, p})
			}
		}
		for _, name := range slices.Sorted(maps.Keys(found)) {
			list = append(list, volumeTransfer{a.Name, name, found[name]})
		}
	}
	return list, unmatched
}

func (a existingApps) hasVolume(app, volume string) bool {
	_, exists := a.specs[app].Volumes[volume]
	return exists
}

// isNewOrAwaitingData reports whether an app is new to the mesh, or still waits for its initial volume data.
func (a existingApps) isNewOrAwaitingData(app string) bool {
	return a.specs[app].Name == "" || slices.Contains(a.awaitingData, app)
}

// volumeNeedsInitialData reports whether a volume may still get its initial content.
func (a existingApps) volumeNeedsInitialData(app, volume string) bool {
	return a.isNewOrAwaitingData(app) || !a.hasVolume(app, volume)
}

// appsAwaitingData returns the apps to keep stopped while local data is imported into new volumes. These are the volumes'
// owners and the apps that must share their host. New apps are included, because they may depend on the owners. So are apps
// left stopped by an interrupted import.
func appsAwaitingData(apps []intent.App, list []volumeTransfer, existing existingApps) []string {
	held := map[string]bool{}
	for _, t := range list {
		if !existing.hasVolume(t.app, t.volume) {
			held[t.app] = true
		}
	}

	// Apps that must share a host are held back together. Repeat until this adds no more apps.
	for grown := len(held) > 0; grown; {
		before := len(held)
		for _, a := range apps {
			for _, partner := range a.Partners() {
				if held[a.Name] || held[partner] {
					held[a.Name], held[partner] = true, true
				}
			}
		}
		grown = len(held) > before
	}

	var names []string
	for _, a := range apps {
		if held[a.Name] || existing.isNewOrAwaitingData(a.Name) && len(held) > 0 || slices.Contains(existing.awaitingData, a.Name) {
			names = append(names, a.Name)
		}
	}
	return names
}

// dataPlan lists the work that Declaration.CopyData causes: the volumes to fill, and the apps to keep stopped meanwhile.
type dataPlan struct {
	heldApps         []string // the apps that stay stopped until the data is copied (ApplyRequest.AwaitData)
	toCopy, existing []volumeTransfer
	services         []string // the Compose services of the apps that are new or still wait for data
}

func (dep *Deployment) newDataPlan(ctx context.Context) (plan dataPlan, _ error) {
	d := dep.decl
	if !d.CopyData {
		return plan, nil
	}

	for _, data := range d.Data {
		declares := func(a intent.App) bool { _, ok := a.Volumes[data.Volume]; return ok && a.Name == data.App }
		if !slices.ContainsFunc(d.Intents.Apps, declares) {
			return plan, api.Invalidf("apply: copy data: the declaration has no app %q with the volume %q", data.App, data.Volume)
		}
	}

	mesh, err := dep.existingApps(ctx)
	if err != nil {
		return plan, err
	}

	list, _ := dep.volumeTransfers()
	plan.heldApps = appsAwaitingData(d.Intents.Apps, list, mesh)
	for _, t := range list {
		if mesh.volumeNeedsInitialData(t.app, t.volume) {
			plan.toCopy = append(plan.toCopy, t)
		} else {
			plan.existing = append(plan.existing, t)
		}
	}
	for _, a := range d.Intents.Apps {
		if mesh.isNewOrAwaitingData(a.Name) {
			plan.services = append(plan.services, a.Service)
		}
	}
	return plan, nil
}

// checkedDataPlan returns the plan for copying data. It fails if the files cannot be read, or a container uses them.
func (dep *Deployment) checkedDataPlan(ctx context.Context) (dataPlan, error) {
	plan, err := dep.newDataPlan(ctx)
	if err != nil || len(plan.toCopy) == 0 {
		return plan, err
	}
	var all docker.VolumeSources
	for _, t := range plan.toCopy {
		if err := dep.checkNoUnitUses(t); err != nil {
			return plan, fmt.Errorf("apply: copy data: %w", err)
		}
		all = append(all, slices.Concat(t.copies...)...)
	}
	if err := dep.checkNoContainerUses(ctx, all, plan.services); err != nil {
		return plan, fmt.Errorf("apply: copy data: %w", err)
	}
	return plan, plan.checkReadable(ctx)
}

func (plan dataPlan) checkReadable(ctx context.Context) error {
	for _, t := range plan.toCopy {
		if err := slices.Concat(t.copies...).Check(ctx); err != nil {
			return api.Invalidf("apply: copy data: %w", withRootHint(terminalSafeError{err}))
		}
	}
	return nil
}

func (dep *Deployment) checkNoContainerUses(ctx context.Context, content docker.VolumeSources, services []string) error {
	for _, e := range dep.engines.all {
		if err := e.CheckIdle(ctx, content, dep.engines.project, services); err != nil {
			return err
		}
	}
	return nil
}

// notePlannedData tells the user which local files Apply would import into volumes. It fails if they cannot be read.
// Unlike Apply, it does not fail if a container or a unit is using them, because users stop those only after the plan.
func (dep *Deployment) notePlannedData(ctx context.Context) error {
	plan, err := dep.newDataPlan(ctx)
	for _, t := range plan.toCopy {
		dep.client.notifyf(NoticeNote, "%s: volume %s gets the files of %s", t.app, t.volume, t.copies[0])
	}
	for _, t := range plan.existing {
		dep.client.noteVolumeExists(t)
	}
	return cmp.Or(err, plan.checkReadable(ctx))
}

func (c *Client) noteVolumeExists(t volumeTransfer) {
	c.notifyf(NoticeNote, "%s: volume %s exists already, so %s is not copied", t.app, t.volume, t.copies[0])
}

// withRootHint adds the advice to run as root to a permission error.
func withRootHint(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run the command as root", err)
	}
	return err
}

// copyData fills the volumes of the apps that wait for data, and then starts those apps. A volume appears only when it is
// complete, so a repeated call continues with the missing volumes.
func (dep *Deployment) copyData(ctx context.Context, plan dataPlan) error {
	c := dep.client
	for _, t := range plan.existing {
		c.noteVolumeExists(t)
	}
	for _, t := range plan.toCopy {
		if err := dep.fillVolume(ctx, t); err != nil {
			if ctx.Err() != nil {
				err = errors.New("interrupted")
			}
			return fmt.Errorf("apply: copy %s into volume %s of %s: %w. The apps are declared, and stay stopped until apply --copy-data is repeated",
				t.copies[0], t.volume, t.app, withRootHint(err))
		}
	}
	if err := dep.restoreKeptData(ctx); err != nil {
		return err
	}
	dep.warnOfEnabledUnits(plan.heldApps)
	for _, app := range plan.heldApps {
		if _, err := c.Control(ctx, Start, app); err != nil {
			return fmt.Errorf("apply: start %s after its data was copied: %w; repeat the command", app, err)
		}
	}
	return nil
}

// awaitPlacement waits until each copy of an app has a host, and returns the sorted ids of the copies.
func (c *Client) awaitPlacement(ctx context.Context, app intent.App) ([]string, error) {
	placed := map[string]bool{}
	judge := func(_ context.Context, list []AppStatus) progressVerdict {
		if len(list) == 0 {
			return verdictForDeletedApp(app.Name)
		}
		clear(placed)
		for _, cp := range list[0].Copies {
			if cp.Host == "" {
				return progressVerdict{waitReason: cp.ID + " has no host: " + textfile.OneLine(cp.Why)}
			}
			placed[cp.ID] = true
		}
		return progressVerdict{done: len(placed) >= max(app.Copies(), 1), waitReason: app.Name + " has yet to be placed"}
	}
	_, err := c.awaitCondition(ctx, waitCondition{app: app.Name, judge: judge}, waitLimit{timeout: placeTimeout})
	return slices.Sorted(maps.Keys(placed)), err
}

// fillVolume waits until the app is placed, and then copies the files into the volume of each of its copies. A shared
// volume is filled only through copy 0.
func (dep *Deployment) fillVolume(ctx context.Context, t volumeTransfer) error {
	i := slices.IndexFunc(dep.decl.Intents.Apps, func(a intent.App) bool { return a.Name == t.app })
	app := dep.decl.Intents.Apps[i]
	if app.Count != nil && *app.Count == 0 {
		return errors.New("the app has no copy")
	}

	placed, err := dep.client.awaitPlacement(ctx, app)
	if err != nil {
		return err
	}
	for n, id := range placed {
		if app.Volumes[t.volume].Shared && id != app.Name+"/0" {
			continue
		}
		if err := dep.fillVolumeOfCopy(ctx, id, t, t.copies[min(n, len(t.copies)-1)]); err != nil {
			return err
		}
	}
	return nil
}

func (dep *Deployment) fillVolumeOfCopy(ctx context.Context, id string, t volumeTransfer, content docker.VolumeSources) error {
	c := dep.client
	size := &writeMeter{show: func(int64) {}}
	end, err := c.upload(ctx, id, api.CpStart{Into: true, Fill: t.volume},
		fmt.Sprintf("copying %s:", content), func(ctx context.Context, w io.Writer) (int, error) {
			size.w = w
			return content.Pack(ctx, size, func() error { return cmp.Or(dep.checkNoUnitUses(t), dep.checkNoContainerUses(ctx, content, nil)) })
		})
	switch {
	case end.Exists:
		if err = dep.checkVolumeMatchesSource(ctx, id, t, content); err == nil {
			c.noteVolumeExists(t)
		}
	case err == nil:
		c.notifyf(NoticeNote, "%s: copied %s into volume %s (%s)", id, content, t.volume, bytesize.Binary(size.n))
	}
	return err
}

// checkVolumeMatchesSource is used when an interrupted import is resumed. It fails if an already imported volume no longer
// matches its source. The project has then run locally in the meantime, and resuming would mix data from different points in
// time.
func (dep *Deployment) checkVolumeMatchesSource(ctx context.Context, id string, t volumeTransfer, content docker.VolumeSources) error {
	c := dep.client
	history, err := c.History(ctx, t.app)
	ran := func(v api.AppVersion) bool {
		return slices.Contains([]topology.Outcome{topology.OutcomeDone, topology.OutcomeHeld, topology.OutcomeRolledBack}, topology.Outcome(v.Outcome))
	}
	if err != nil || slices.ContainsFunc(history, ran) { // the app has run and written to the volume, so a comparison means nothing
		return err
	}

	var copied map[string]string
	err = c.download(ctx, id, t.volume+"/.", fmt.Sprintf("comparing with %s:", content), func(r io.Reader) (err error) {
		copied, err = filecopy.FileChecksums(r)
		return err
	})
	if err != nil {
		return err
	}

	// Pack the source again, only to compute its checksums.
	r, w := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, err := content.Pack(ctx, w, func() error { return nil })
		w.CloseWithError(err)
	}()
	present, err := filecopy.FileChecksums(r)
	r.Close()
	if <-ended; err == nil && !maps.Equal(copied, present) {
		return fmt.Errorf("the files have changed since an earlier apply copied them; first drop that copy: ganglion delete %s", t.app)
	}
	return err
}
