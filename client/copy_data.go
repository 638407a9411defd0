package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// LocalData is a local directory whose files are the first content of a volume. In an app with an
// image they keep their numeric owners.
type LocalData struct{ App, Volume, Dir string }

// placeTimeout bounds the wait for the host of an app that is to get data.
const placeTimeout = 30 * time.Second

// awaitingData returns the apps that must not start before the data is copied: those with a new
// volume, their groups, and the new apps, which may need them. After an interrupted copy they are
// the apps that still wait.
func awaitingData(apps []intent.App, data []LocalData, present []intent.App, waiting []string) []string {
	held, had := map[string]bool{}, map[string]intent.App{}
	for _, a := range present {
		had[a.Name] = a
	}
	for _, d := range data {
		if _, exists := had[d.App].Volumes[d.Volume]; !exists {
			held[d.App] = true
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
		if _, exists := had[a.Name]; held[a.Name] || !exists && len(held) > 0 || slices.Contains(waiting, a.Name) {
			names = append(names, a.Name)
		}
	}
	return names
}

// holdForData returns ApplyRequest.AwaitData, and checks that the directories can be read.
func (dep *Deployment) holdForData(ctx context.Context) ([]string, error) {
	d, c := dep.decl, dep.client
	if !d.CopyData {
		return nil, nil
	}
	for _, data := range d.Data {
		declares := func(a intent.App) bool { _, ok := a.Volumes[data.Volume]; return ok && a.Name == data.App }
		if !slices.ContainsFunc(d.Intents.Apps, declares) {
			return nil, api.Invalidf("apply: copy data: the declaration has no app %q with the volume %q", data.App, data.Volume)
		}
	}
	present, err := c.Declared(ctx, Selection{})
	if err != nil {
		return nil, err
	}
	list, err := c.Apps(ctx)
	if err != nil {
		return nil, err
	}
	var waiting []string
	for _, st := range list {
		if st.AwaitsData {
			waiting = append(waiting, st.App)
		}
	}
	held := awaitingData(d.Intents.Apps, d.Data, present.Apps, waiting)
	for _, data := range d.Data {
		if !slices.Contains(held, data.App) {
			c.noteKept(data)
		} else if _, err := os.ReadDir(data.Dir); err != nil {
			return nil, api.Invalidf("apply: copy data: %w", asRoot(escapedError{err}))
		}
	}
	return held, nil
}

func (c *Client) noteKept(d LocalData) {
	c.notifyf(NoticeNote, "%s: volume %s exists already, so %s is not copied", d.App, d.Volume, textfile.AsTyped(d.Dir))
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
func (dep *Deployment) copyData(ctx context.Context, held []string) error {
	c := dep.client
	for _, data := range dep.decl.Data {
		if !slices.Contains(held, data.App) {
			continue
		}
		if err := dep.fill(ctx, data); err != nil {
			if ctx.Err() != nil {
				err = errors.New("interrupted")
			}
			return fmt.Errorf("apply: copy %s into volume %s of %s: %w. The apps are declared, and stay stopped until apply --copy-data is repeated",
				textfile.AsTyped(data.Dir), data.Volume, data.App, asRoot(err))
		}
	}
	for _, app := range held {
		if _, err := c.Control(ctx, Start, app); err != nil {
			return fmt.Errorf("apply: start %s after its data was copied: %w; repeat the command", app, err)
		}
	}
	return nil
}

// fill copies a directory into the volume of each copy that has files of its own.
func (dep *Deployment) fill(ctx context.Context, data LocalData) error {
	c := dep.client
	i := slices.IndexFunc(dep.decl.Intents.Apps, func(a intent.App) bool { return a.Name == data.App })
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
	for _, id := range slices.Sorted(maps.Keys(placed)) {
		if app.Volumes[data.Volume].Shared && id != app.Name+"/0" {
			continue
		}
		end, err := c.upload(ctx, data.Dir+"/.", id, api.CpStart{Into: true, Fill: data.Volume})
		switch {
		case end.Exists:
			c.noteKept(data)
		case err != nil:
			return err
		default:
			c.notifyf(NoticeNote, "%s: copied %s into volume %s", id, textfile.AsTyped(data.Dir), data.Volume)
		}
	}
	return nil
}
