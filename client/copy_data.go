package client

import (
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
	"github.com/ganglion-mesh/ganglion/internal/front/engine"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/filecopy"
)

// LocalData is a local directory whose files are the first content of a volume. In an app with an
// image they keep their numeric owners.
type LocalData struct{ App, Volume, Dir string }

// placeTimeout bounds the wait for the host of an app that is to get data.
const placeTimeout = 30 * time.Second

// transfer is the first content of a volume.
type transfer struct {
	app, volume string
	copies      []engine.Content // by the order of the copies; the last one serves all further copies
}

// homelessPart is a volume of an engine for which an app has no place.
type homelessPart struct {
	app string
	engine.Part
}

// transfers returns the files that this machine and its engines have for the volumes of the deployment.
func (dep *Deployment) transfers() (list []transfer, homeless []homelessPart) {
	for _, a := range dep.decl.Intents.Apps {
		dirs, found := map[string]string{}, map[string][]engine.Content{}
		for _, d := range dep.decl.Data {
			if d.App == a.Name && dep.decl.CopyData {
				dirs[d.Volume], found[d.Volume] = d.Dir, []engine.Content{{{Dir: d.Dir}}}
			}
		}
		if e := dep.engines; e.home != nil {
			var parts []engine.Part
			found, parts = e.home.Contents(e.project, a, dirs)
			for _, p := range parts {
				homeless = append(homeless, homelessPart{a.Name, p})
			}
		}
		for _, name := range slices.Sorted(maps.Keys(found)) {
			list = append(list, transfer{a.Name, name, found[name]})
		}
	}
	return list, homeless
}

// presentApps are the apps of the mesh.
type presentApps struct {
	specs   map[string]intent.App
	waiting []string // for the end of an interrupted copy
}

func (c *Client) presentApps(ctx context.Context) (presentApps, error) {
	mesh := presentApps{specs: map[string]intent.App{}}
	in, err := c.Declared(ctx, Selection{})
	if err != nil {
		return mesh, err
	}
	for _, a := range in.Apps {
		mesh.specs[a.Name] = a
	}
	list, err := c.Apps(ctx)
	for _, st := range list {
		if st.AwaitsData {
			mesh.waiting = append(mesh.waiting, st.App)
		}
	}
	return mesh, err
}

func (m presentApps) has(app, volume string) bool {
	_, exists := m.specs[app].Volumes[volume]
	return exists
}

// arriving reports whether an app is new, or still waits for its data.
func (m presentApps) arriving(app string) bool {
	return m.specs[app].Name == "" || slices.Contains(m.waiting, app)
}

// awaits reports whether a volume may still get its first content.
func (m presentApps) awaits(app, volume string) bool { return m.arriving(app) || !m.has(app, volume) }

// awaitingData returns the apps that must not start before the data is copied: those with a new
// volume, their groups, and the new apps, which may need them. After an interrupted copy they are
// the apps that still wait.
func awaitingData(apps []intent.App, list []transfer, mesh presentApps) []string {
	held := map[string]bool{}
	for _, t := range list {
		if !mesh.has(t.app, t.volume) {
			held[t.app] = true
		}
	}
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
		if held[a.Name] || mesh.arriving(a.Name) && len(held) > 0 || slices.Contains(mesh.waiting, a.Name) {
			names = append(names, a.Name)
		}
	}
	return names
}

// dataPlan is what CopyData does.
type dataPlan struct {
	held       []string // ApplyRequest.AwaitData
	copy, kept []transfer
	services   []string // of the apps that move in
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
	mesh, err := dep.client.presentApps(ctx)
	if err != nil {
		return plan, err
	}
	list, _ := dep.transfers()
	plan.held = awaitingData(d.Intents.Apps, list, mesh)
	for _, t := range list {
		if mesh.awaits(t.app, t.volume) {
			plan.copy = append(plan.copy, t)
		} else {
			plan.kept = append(plan.kept, t)
		}
	}
	for _, a := range d.Intents.Apps {
		if mesh.arriving(a.Name) {
			plan.services = append(plan.services, a.Service)
		}
	}
	return plan, nil
}

// planData returns the plan, if its files can be read and no container uses them.
func (dep *Deployment) planData(ctx context.Context) (dataPlan, error) {
	plan, err := dep.newDataPlan(ctx)
	if err != nil || len(plan.copy) == 0 {
		return plan, err
	}
	var all engine.Content
	for _, t := range plan.copy {
		all = append(all, slices.Concat(t.copies...)...)
	}
	if err := dep.checkIdle(ctx, all, plan.services); err != nil {
		return plan, fmt.Errorf("apply: copy data: %w", err)
	}
	if err := all.Check(ctx); err != nil {
		return plan, api.Invalidf("apply: copy data: %w", asRoot(escapedError{err}))
	}
	return plan, nil
}

func (dep *Deployment) checkIdle(ctx context.Context, content engine.Content, services []string) error {
	for _, e := range dep.engines.all {
		if err := e.CheckIdle(ctx, content, dep.engines.project, services); err != nil {
			return err
		}
	}
	return nil
}

// notePlannedData says what Apply would copy. The containers may still run.
func (dep *Deployment) notePlannedData(ctx context.Context) error {
	plan, err := dep.newDataPlan(ctx)
	for _, t := range plan.copy {
		dep.client.notifyf(NoticeNote, "%s: volume %s gets the files of %s", t.app, t.volume, t.copies[0])
	}
	for _, t := range plan.kept {
		dep.client.noteKept(t)
	}
	return err
}

func (c *Client) noteKept(t transfer) {
	c.notifyf(NoticeNote, "%s: volume %s exists already, so %s is not copied", t.app, t.volume, t.copies[0])
}

// asRoot adds the remedy to an error about the files of another user.
func asRoot(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run the command as root", err)
	}
	return err
}

// copyData fills the volumes of the held apps, and then starts them. A volume appears only when it
// is complete, so a repeated call goes on with those that are missing.
func (dep *Deployment) copyData(ctx context.Context, plan dataPlan) error {
	c := dep.client
	for _, t := range plan.kept {
		c.noteKept(t)
	}
	for _, t := range plan.copy {
		if err := dep.fill(ctx, t); err != nil {
			if ctx.Err() != nil {
				err = errors.New("interrupted")
			}
			return fmt.Errorf("apply: copy %s into volume %s of %s: %w. The apps are declared, and stay stopped until apply --copy-data is repeated",
				t.copies[0], t.volume, t.app, asRoot(err))
		}
	}
	for _, app := range plan.held {
		if _, err := c.Control(ctx, Start, app); err != nil {
			return fmt.Errorf("apply: start %s after its data was copied: %w; repeat the command", app, err)
		}
	}
	return nil
}

// fill copies the files into the volume of each copy that has files of its own.
func (dep *Deployment) fill(ctx context.Context, t transfer) error {
	c := dep.client
	i := slices.IndexFunc(dep.decl.Intents.Apps, func(a intent.App) bool { return a.Name == t.app })
	app := dep.decl.Intents.Apps[i]
	if app.Count != nil && *app.Count == 0 {
		return errors.New("the app has no copy")
	}
	placed := map[string]bool{}
	judge := func(_ context.Context, list []AppStatus) verdict {
		if len(list) == 0 {
			return deleted(app.Name)
		}
		clear(placed)
		for _, cp := range list[0].Copies {
			if cp.Host == "" {
				return verdict{wait: cp.ID + " has no host: " + textfile.OneLine(cp.Why)}
			}
			placed[cp.ID] = true
		}
		return verdict{done: len(placed) >= max(app.Copies(), 1), wait: app.Name + " has yet to be placed"}
	}
	if _, err := c.await(ctx, goal{app: app.Name, judge: judge}, limit{timeout: placeTimeout}); err != nil {
		return err
	}
	for n, id := range slices.Sorted(maps.Keys(placed)) {
		if app.Volumes[t.volume].Shared && id != app.Name+"/0" {
			continue
		}
		if err := dep.fillCopy(ctx, id, t, t.copies[min(n, len(t.copies)-1)]); err != nil {
			return err
		}
	}
	return nil
}

func (dep *Deployment) fillCopy(ctx context.Context, id string, t transfer, content engine.Content) error {
	c := dep.client
	size := &writeMeter{show: func(int64) {}}
	end, err := c.upload(ctx, id, api.CpStart{Into: true, Fill: t.volume}, fmt.Sprintf("copying %s:", content), func(ctx context.Context, w io.Writer) (int, error) {
		size.w = w
		return content.Pack(ctx, size, func() error { return dep.checkIdle(ctx, content, nil) })
	})
	switch {
	case end.Exists:
		if err = dep.checkCopied(ctx, id, t, content); err == nil {
			c.noteKept(t)
		}
	case err == nil:
		c.notifyf(NoticeNote, "%s: copied %s into volume %s (%s)", id, content, t.volume, artifact.Bytes(size.n))
	}
	return err
}

// checkCopied fails if a volume that an interrupted apply has filled differs from its source. The
// project has then run in its engine meanwhile, and its volumes would be of different times.
func (dep *Deployment) checkCopied(ctx context.Context, id string, t transfer, content engine.Content) error {
	c := dep.client
	history, err := c.History(ctx, t.app)
	ran := func(v api.AppVersion) bool {
		return slices.Contains([]topology.Outcome{topology.OutcomeDone, topology.OutcomeHeld, topology.OutcomeRolledBack}, topology.Outcome(v.Outcome))
	}
	if err != nil || slices.ContainsFunc(history, ran) { // the app has written to it
		return err
	}
	var copied map[string]string
	err = c.download(ctx, id, t.volume+"/.", fmt.Sprintf("comparing with %s:", content), func(r io.Reader) (err error) {
		copied, err = filecopy.Sums(r)
		return err
	})
	if err != nil {
		return err
	}
	r, w := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, err := content.Pack(ctx, w, func() error { return nil })
		w.CloseWithError(err)
	}()
	present, err := filecopy.Sums(r)
	r.Close()
	if <-ended; err == nil && !maps.Equal(copied, present) {
		return fmt.Errorf("the files have changed since an earlier apply copied them; first drop that copy: ganglion delete %s", t.app)
	}
	return err
}
