//go:build linux

package volumes

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// recheckAllEvery is the number of passes after which a FileWatch also looks at directories that had files, or have no copy.
const recheckAllEvery = 15

// FileWatch finds the copies without volumes that have files in $STATE_DIR, or have changed a writable file. The leader
// starts no copy beside those, and moves their files with them. Its methods may be called from any goroutine.
type FileWatch struct {
	Dirs workload.Dirs
	// Copies lists the copies without volumes that have had a directory on this host. The value is true for those that are
	// assigned to it.
	Copies func() map[workload.CopyID]bool
	// ChangedFile returns a writable file of the app that a copy has changed, or "".
	ChangedFile func(workload.CopyID) string
	// Changed is called after a change of Report. It must not block.
	Changed func()

	mu    sync.Mutex
	found map[workload.CopyID]bool
}

// Run watches until ctx ends.
func (w *FileWatch) Run(ctx context.Context) error {
	for pass := 0; ; pass++ {
		w.mu.Lock()
		found := maps.Clone(w.found)
		w.mu.Unlock()

		copies := w.Copies()
		for id, assigned := range copies {
			if assigned && !found[id] || pass%recheckAllEvery == 0 {
				w.Check(id)
			}
		}
		for id := range found {
			if _, known := copies[id]; !known {
				w.record(id, false)
			}
		}
		if !sleep.For(ctx, sleep.UntilNextTick(inspectEvery)) {
			return nil
		}
	}
}

// Check looks at the directory of a copy now, and reports whether it has files.
func (w *FileWatch) Check(id workload.CopyID) bool {
	hasFiles := readOneDirEntry(filepath.Join(w.Dirs.CopyDir(id), stateDir)) == nil || w.ChangedFile(id) != ""
	w.record(id, hasFiles)
	return hasFiles
}

func (w *FileWatch) record(id workload.CopyID, hasFiles bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.found[id] == hasFiles {
		return
	}
	if w.found == nil {
		w.found = map[workload.CopyID]bool{}
	}
	if w.found[id] = true; !hasFiles {
		delete(w.found, id)
	}
	w.Changed()
}

// Report returns the sorted copies that have files. It never waits for a file system.
func (w *FileWatch) Report() (keys []topology.CopyKey) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range slices.SortedFunc(maps.Keys(w.found), workload.CopyID.Compare) {
		keys = append(keys, topology.CopyKey(id))
	}
	return keys
}
