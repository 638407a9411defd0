//go:build linux

package volumes

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The marker is compared with the mesh's checkpoint, and both with the directory.
func TestDataLossIsDetectedByComparingDiskAndMeshCheckpoints(t *testing.T) {
	at := func(serial uint64, nonce uint32) state.Checkpoint {
		return state.Checkpoint{Serial: serial, Nonce: nonce, Filled: "state"}
	}
	wasMissing := at(5, 1)
	wasMissing.Missing = "state"
	for _, c := range []struct {
		name          string
		held          state.Checkpoint
		dirs, onLoss  string
		serial        uint64
		loss, missing bool
	}{
		{"unchanged", at(5, 1), "state/x", "", 5, false, false},
		{"not yet recorded", at(6, 2), "state/x", "", 6, false, false},
		{"the mesh was restored", at(9, 2), "state/x", "", 9, false, false},
		{"the host was restored", at(4, 2), "state/x", "", 6, true, false},
		{"and has used the serial again", at(5, 2), "state/x", "", 6, true, false},
		{"emptied by the app", at(5, 1), "state", "", 6, false, false},
		{"gone", at(5, 1), "", "", 6, true, true},
		{"gone, with no leader", at(6, 2), "", "", 6, true, true},
		{"gone, of a cache", at(5, 1), "", intent.OnLossEmpty, 6, true, false},
		{"recreated by a driver", wasMissing, "state", "", 6, false, true},
	} {
		apps := t.TempDir()
		ms := dirMetadataStore{
			cfg: &Config{Dir: apps, Dirs: DefaultDirLayout{Apps: apps}, Usage: func(workload.CopyID) Usage { return Usage{} }, Logger: slog.New(slog.DiscardHandler)},
		}
		if err := os.MkdirAll(filepath.Join(apps, "db/0", c.dirs), 0o700); err != nil {
			t.Fatal(err)
		}
		a := assignmentWithData(state.HostAssignments{}, db, state.Data{ID: 7})
		a.Spec.Volumes, a.Checkpoint = map[string]intent.Volume{"data": {OnLoss: c.onLoss}}, at(5, 1)
		m, err := ms.refreshFromVolumes(a, copyDirMetadata{ID: 7, Checkpoint: c.held}, false)
		if got := m.Checkpoint; err != nil || got.Serial != c.serial || (got.Loss.Why != "") != c.loss ||
			(got.Missing != "") != c.missing || (m.Lineage == "") != c.missing {
			t.Errorf("%s: %+v, %v", c.name, got, err)
		}
	}
}
