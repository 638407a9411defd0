package copies

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/packages/appfiles"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// writableFiles returns the files that the copy may change, ordered by key. Only the fields that locate them are set.
func (a *copyAssignment) writableFiles() (items []appfiles.DeclaredFile) {
	for _, key := range slices.Sorted(maps.Keys(a.app.Files)) {
		if a.app.Files[key].Writable {
			items = append(items, appfiles.DeclaredFile{Key: key, Open: a.isFileProvidedWithoutMount(key)})
		}
	}
	return items
}

// ChangedFile returns the key of the first writable file that a copy has changed, or "". It is "" for a job, because each run
// starts with the declared files.
func (m *Manager) ChangedFile(id workload.CopyID) string {
	m.mu.Lock()
	assigned := m.assignments[id]
	m.mu.Unlock()
	if assigned.startsFreshEachRun() {
		return ""
	}
	for _, item := range assigned.writableFiles() {
		if m.cfg.appFilesDir(id).ModifiedSinceWrite(item) || appfiles.HasSavedChanges(m.cfg.Volumes.CopyDir(id), item) {
			return item.Key
		}
	}
	return ""
}

// ChangedFiles returns, by app, the first writable file that a copy on this host has changed.
func (m *Manager) ChangedFiles() map[string]string {
	m.mu.Lock()
	ids := slices.Collect(maps.Keys(m.assignments))
	m.mu.Unlock()
	changed := map[string]string{}
	for _, id := range ids {
		if key := m.ChangedFile(id); key != "" {
			changed[id.App] = min(cmp.Or(changed[id.App], key), key)
		}
	}
	return changed
}

// SaveChangedFiles puts the changed writable files of a stopped copy into the copy's directory, so that a transfer takes them
// along. It does nothing for a copy that still runs: the final pass of a transfer follows the stop.
func (m *Manager) SaveChangedFiles(id workload.CopyID) error {
	m.changedFilesMu.Lock()
	defer m.changedFilesMu.Unlock()
	m.mu.Lock()
	assigned, state := m.assignments[id], workload.StatePending
	if r := m.runners[id]; r != nil && r.published.st.Generation == assigned.target.Generation {
		state = r.published.st.State
	} else if r != nil {
		state = workload.StateStopping
	}
	m.mu.Unlock()

	items := assigned.writableFiles()
	switch {
	case len(items) == 0 || assigned.startsFreshEachRun() || assigned.target.Stopped == "":
		return nil
	case state == workload.StatePending:
		return fmt.Errorf("save the changed files of %s: the agent has just started, and does not know yet whether the copy runs", id)
	case state != workload.StateStopped:
		return nil
	}
	for _, item := range items {
		if err := m.cfg.appFilesDir(id).SaveChanges(m.cfg.Volumes.CopyDir(id), item); err != nil {
			return fmt.Errorf("save the changed file %s of %s for its move: %w", item.Key, id, err)
		}
	}
	return nil
}

// restoreChangedFiles applies the changes that a move has brought along to the files of a copy that is about to start.
func (r *runner) restoreChangedFiles(ctx context.Context, items []appfiles.DeclaredFile) error {
	if r.id.IsOneOff() { // it shares the directory of another copy
		return nil
	}
	r.m.changedFilesMu.Lock()
	defer r.m.changedFilesMu.Unlock()
	return r.m.cfg.appFilesDir(r.id).RestoreChanges(ctx, r.m.cfg.Volumes.CopyDir(r.id), items)
}
