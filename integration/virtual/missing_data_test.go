package virtual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// awaitTroubleOfKind waits for a trouble of the given kind, as a cause or as an effect.
func awaitTroubleOfKind(m *Mesh, kind troubles.Kind) (found api.Trouble) {
	m.Await(3*time.Minute, "the trouble "+string(kind), func(ctx context.Context) error {
		list, err := client.New(hidden.With(client.Config{}, m.Hosts[0].Client)).Troubles(ctx)
		if err != nil {
			return err
		}
		for _, t := range list {
			list = append(list, t.Effects...)
		}
		i := slices.IndexFunc(list, func(t api.Trouble) bool { return t.Kind == kind })
		if i < 0 {
			return fmt.Errorf("%+v", list)
		}
		found = list[i]
		return nil
	})
	return found
}

// applyWithRows applies an app with a volume, and gives each copy a file.
func applyWithRows(m *Mesh, app intent.App, copies int) {
	app.Volumes = map[string]intent.Volume{"data": {Path: "/data"}}
	m.Apply(app)
	m.AwaitReady(time.Minute, app.Name, copies)
	for _, s := range m.History().Running(app.Name) {
		m.must("write", os.WriteFile(m.Host(s.Host).CopyDir(s.Copy.String()+"/volumes/data/row"), []byte("1"), 0o644))
	}
	Sleep(10 * time.Second)
}

func TestMissingDataOfOneShardIsCritical(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		applyWithRows(m, App("db", 2), 2)
		m.must("lose", os.RemoveAll(m.Hosts[0].CopyDir("db/1")))
		if got := awaitTroubleOfKind(m, troubles.DataMissing); strings.Contains(got.Command, "restart") {
			t.Errorf("the advice ends the process that may still have the data: %+v", got)
		}
		typeCommand(m, 1, "The data of db/1 is missing", "status", "--check")

		typeCommand(m, 0, "", "restart", "db/1", "--detach")
		Sleep(time.Minute)
		got := awaitTroubleOfKind(m, troubles.DataMissing)
		if text := got.Why + got.Advice + got.Command; strings.Count(text, "ganglion restart db/1") != 1 || strings.Contains(text, "apply") {
			t.Errorf("with one shard down: %+v", got)
		}

		m.must("lose", os.RemoveAll(m.Hosts[0].CopyDir("db/0")))
		Sleep(10 * time.Second)
		typeCommand(m, 0, "", "restart", "db/0", "--detach")
		Sleep(time.Minute)
		got = awaitTroubleOfKind(m, troubles.AppDown)
		if text := got.Why + got.Advice + got.Command; strings.Count(text, "ganglion restart db/0") != 1 || strings.Contains(text, "apply") {
			t.Errorf("with all shards down: %+v", got)
		}
	})
}

func TestRemoveRefusesToLoseTheVolumeOfAPerHostApp(t *testing.T) {
	Run(t, Config{Hosts: 2}, func(t *testing.T, m *Mesh) {
		m.Form()
		applyWithRows(m, intent.App{Name: "logs", PerHost: true, Run: App("", 1).Run}, 2)
		leaving := another(m, m.Leader())
		typeCommand(m, 1, "the volumes of a per_host app do not move", "remove", leaving.Name, "--yes")
		m.AwaitReady(time.Second, "logs", 2)

		leaving.MayLeave()
		typeCommand(m, 0, "its identity. The files of its copies are set aside", "remove", leaving.Name, "--yes", "--force")
	})
}

func TestFullDiskDeletesOnlyKeptDataThatTheMeshStillHas(t *testing.T) {
	onSmallDisks(t, 3, func(t *testing.T, m *Mesh) {
		full := another(m, m.Leader())
		kept := func(app string) []string {
			list, _ := filepath.Glob(filepath.Join(full.dataDir(), "removed", app, "0-*"))
			return list
		}
		for _, name := range []string{"deleted", "moved"} {
			app := App(name, 1)
			app.Place.Host = full.Name
			applyWithRows(m, app, 1)
		}
		applyWithRows(m, App("moved", 1), 1)
		m.must("delete", m.Delete(t.Context(), "deleted"))
		typeCommand(m, 0, "", "move", "moved/0", m.Leader().Name)
		m.Await(2*time.Minute, "both are kept", func(context.Context) error {
			if len(kept("deleted"))+len(kept("moved")) != 2 {
				return errors.New("not yet")
			}
			return nil
		})

		for range 150 {
			fillDisk(t, full)
			Sleep(time.Second)
		}
		if got := awaitTroubleOfKind(m, troubles.HostKeptData); len(kept("deleted")) != 1 || len(kept("moved")) != 0 {
			t.Errorf("the host keeps %v and %v: %+v", kept("deleted"), kept("moved"), got)
		}
		makeRoom(t, m, full)
		Sleep(10 * time.Second)
		typeCommand(m, 0, "early=true", "events", "--since", "1h", "app.moved.0.data_deleted")
	})
}
