package copies

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/treesum"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	// The pause between two comparisons of watched data is at least compareEvery, and compareTimeShare times as long as the last.
	compareEvery     = 2 * time.Second
	compareTimeShare = 20

	// maxWatchedEntries limits the files and directories that one comparison covers. An update waits for it.
	maxWatchedEntries = 100_000
)

// dataWatch carries out a copy's state.DataGuard. It belongs to the copy's runner.
type dataWatch struct {
	path     string
	leftBy   string        // the last version that had the data without being watched; empty: not known
	baseline *dataBaseline // nil: no watched version has had the data
	changed  bool          // result of the last comparison with the baseline
	due      <-chan time.Time
}

// dataBaseline describes the data as the stable version left it. It is saved without a flush: if it is lost, all files count
// as changed.
type dataBaseline struct {
	Roots       []string `json:"roots"`
	Fingerprint string   `json:"fingerprint,omitempty"` // empty if there were no files
	Unknown     bool     `json:"unknown,omitempty"`     // no comparison can show that the data is unchanged
}

func newDataWatch(cfg *Config, id workload.CopyID) dataWatch {
	return dataWatch{path: filepath.Join(cfg.Dir, restartStateDir, id.App+"."+id.String()[len(id.App)+1:]+".data.json")}
}

// load reads the baseline that an earlier agent saved. adopted is the copy's running process, or nil.
func (w *dataWatch) load(adopted workload.Handle) {
	if adopted != nil {
		w.leftBy = adopted.Instance().Spec.Version
	}
	if err := durable.Read(w.path, fileFormat, &w.baseline); err != nil {
		w.baseline = &dataBaseline{Unknown: true}
	}
	w.compare()
}

// follow takes over a new assignment, whose copy has not started yet.
func (w *dataWatch) follow(a *copyAssignment, volumes Volumes) {
	switch {
	case a.guard.Watch != "":
		if w.baseline == nil && w.leftBy != a.guard.Watch { // this host has not seen how the stable version left the data
			w.setBaseline(dataBaseline{Roots: a.dataRoots(volumes)})
			w.compare()
		}
	case !a.guard.Verify || w.baseline == nil:
		w.trust(a.target.Version)
	}
}

// beginWatching takes the baseline before a watched version starts. A later version that is watched too keeps that baseline.
func (w *dataWatch) beginWatching(a *copyAssignment, volumes Volumes) {
	if a.guard.Watch == "" {
		return
	}
	if roots := a.dataRoots(volumes); w.baseline == nil {
		fingerprint, err := treesum.Of(roots, maxWatchedEntries)
		w.setBaseline(dataBaseline{Roots: roots, Fingerprint: fingerprint, Unknown: err != nil})
	} else if !w.baseline.Unknown && !slices.Equal(roots, w.baseline.Roots) {
		w.setBaseline(dataBaseline{Unknown: true})
	}
	if w.changed = w.changed || w.baseline.Unknown; !w.changed {
		w.due = time.After(compareEvery)
	}
}

// verify refuses the start of the stable version on data that a watched version has changed. The copy must be stopped.
func (w *dataWatch) verify(a *copyAssignment) error {
	if !a.guard.Verify || w.baseline == nil {
		return nil
	}
	if w.compare(); w.changed {
		return &workload.StartError{ID: a.id, Err: errors.New("version " + a.target.Version + " does not start by itself on data that a newer version has changed")}
	}
	w.trust(a.target.Version)
	return nil
}

// compare finds out whether the data differs from the baseline. While it does not, another comparison becomes due.
func (w *dataWatch) compare() {
	w.due = nil
	if w.baseline == nil {
		return
	}
	begun := time.Now()
	if w.changed = w.baseline.Unknown; !w.changed {
		fingerprint, err := treesum.Of(w.baseline.Roots, maxWatchedEntries)
		w.changed = err != nil || fingerprint != w.baseline.Fingerprint
	}
	if !w.changed {
		w.due = time.After(max(compareEvery, compareTimeShare*time.Since(begun)))
	}
}

func (w *dataWatch) setBaseline(b dataBaseline) {
	w.baseline, w.leftBy = &b, ""
	_ = writeJSONWithoutFlush(w.path, b) // without the file, the next agent counts the data as changed
}

// trust ends the watch, because the given version may use the data as it is.
func (w *dataWatch) trust(version string) {
	if w.baseline != nil {
		_ = os.Remove(w.path) // a baseline that stays can only cause a needless hold
	}
	*w = dataWatch{path: w.path, leftBy: version}
}

// dataRoots returns the files and directories of the host in which the copy can change data, sorted.
func (a *copyAssignment) dataRoots(volumes Volumes) []string {
	roots := []string{filepath.Join(volumes.CopyDir(a.id), "state")}
	for name, v := range a.app.Volumes { // order does not matter
		owner, dir := a.id, a.app.VolumeDir(name)
		if i := slices.IndexFunc(a.borrowed, func(b state.Borrowed) bool { return b.Volume == name }); i >= 0 {
			owner, dir = workload.CopyID(a.borrowed[i].Lender), a.borrowed[i].Dir
		}
		if !v.ReadOnly && !slices.Contains(a.guard.Ignore, name) {
			roots = append(roots, filepath.Join(volumes.CopyDir(owner), dir, v.Subdir, v.File))
		}
	}
	for m := range maps.Values(a.app.Mounts) {
		if m.ReadOnly {
			continue
		}
		if resolved, err := filepath.EvalSymlinks(m.Host); err == nil {
			m.Host = resolved
		}
		roots = append(roots, m.Host)
	}
	slices.Sort(roots)
	return slices.Compact(roots)
}
