//go:build linux

package volumes

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestUserPathResolvesToItsVolume(t *testing.T) {
	app := intent.App{Name: "db", Volumes: map[string]intent.Volume{"data": {}, "lib": {Path: "/srv/lib"}, "wal": {Path: "/srv/lib/wal"}}}
	for p, want := range map[string]string{
		"data": "state ./", "data/a/": "state ./a/", "state/a": "state ./a", "lib/.": "volumes/lib ./.",
		"/srv/lib": "volumes/lib ./", "/srv/lib/a/": "volumes/lib ./a/", "/srv/lib/wal/1": "volumes/wal ./1", "/srv/lib/walk": "volumes/lib ./walk",
		"": "begin it with data or lib or wal", "/srv/library": "in no volume", "/": "in no volume",
		"lib/../wal": "leads out of volume lib", "/srv/lib/..": "leads out of volume lib",
	} {
		dir, inside, err := resolveVolumePath(app, p)
		if err == nil && dir+" "+inside != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %q, %q, %v; want %q", p, dir, inside, err, want)
		}
	}
}

// writeRows copies the file "rows" to db/0. The copy's directory is cleared by clearDir.
func writeRows(t *testing.T, k *Manager, clearDir func() error) error {
	t.Helper()
	var stream bytes.Buffer
	w := tar.NewWriter(&stream)
	if err := errors.Join(w.WriteHeader(&tar.Header{Name: "rows", Mode: 0o600}), w.Close()); err != nil {
		t.Fatal(err)
	}
	k.cfg.Earlier = func(workload.CopyID, uint64, func() error) error { return clearDir() }
	k.cfg.Retired = func(workload.CopyID, func() error) error { return nil }
	return k.WriteFiles(t.Context(), workload.CopyID{App: "db"}, "state", &stream)
}

func TestFilesCanBeWrittenOnlyIntoVolumes(t *testing.T) {
	apps := t.TempDir()
	k := &Manager{cfg: Config{Host: "h1", Dir: t.TempDir(), Dirs: DefaultDirLayout{Apps: apps}}}
	k.metadata.cfg = &k.cfg
	nothing := func() error { return nil }
	refuses := func(err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	refuses(writeRows(t, k, nothing), "not placed on host h1")

	s := state.HostAssignments{Assignments: []state.Assignment{{Placement: state.Placement{App: "db"}}}}
	k.SetAssignments(s)
	old := filepath.Join(apps, "db/0/state/of-a-deleted-app")
	if err := errors.Join(os.MkdirAll(old, 0o700), writeRows(t, k, func() error { return os.RemoveAll(filepath.Join(apps, "db")) })); err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(filepath.Dir(old)); len(entries) != 1 || entries[0].Name() != "rows" {
		t.Errorf("the volume has %v, %v", entries, err)
	}

	s.Transfers = []state.TransferOrder{{App: "db"}}
	refuses(writeRows(t, k, func() error { k.SetAssignments(s); return nil }), "moved or replaced meanwhile")
	refuses(writeRows(t, k, nothing), "is moving to another host")
}
