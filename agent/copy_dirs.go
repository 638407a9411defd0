package agent

import (
	"maps"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// appCreationIndexByCopy lists the copy directories that this mesh may remove: those of copies that it placed here. The value is the
// Raft index at which the app was declared, or 0 if unknown. Directories left by another mesh, or by an agent that kept
// no list, are never removed.
type appCreationIndexByCopy map[topology.CopyKey]uint64

// withAssignedCopies returns a new list that also has the directories that the assignments use, including shared volumes of
// other apps. It never overwrites a known Raft index. So if an app is deleted and declared again, its old directory is still
// recognised as stale.
func (c appCreationIndexByCopy) withAssignedCopies(placed []state.Assignment) appCreationIndexByCopy {
	next := maps.Clone(c)
	if next == nil {
		next = appCreationIndexByCopy{}
	}
	for _, a := range volumes.WithSharedVolumeOwners(placed) {
		if key := a.Placement.Key(); next[key] == 0 {
			next[key] = a.Created
		}
	}
	return next
}

// isFromDeletedApp reports whether a copy's directory was left by an earlier, deleted app of the same name. created is the
// Raft index at which the current app was declared. The result is false if the current app is older than the directory, as
// after a restore.
func (c appCreationIndexByCopy) isFromDeletedApp(key topology.CopyKey, created uint64) bool {
	return c[key] != 0 && c[key] < created
}

// clearDirOfDeletedApp calls clear if the copy's directory belongs to an earlier app of the same name, and then records the
// directory as the new app's. It implements volumes.Config.Earlier.
func (s *assignmentStore) clearDirOfDeletedApp(id workload.CopyID, created uint64, clear func() error) error {
	key := topology.CopyKey(id)
	if !s.stored().Kept.isFromDeletedApp(key, created) {
		return nil
	}
	s.log.Info("the app was deleted and declared again: removing its files from this host", "copy", id.String())
	if err := clear(); err != nil {
		return err
	}
	return s.updateCopyDirs(func(k appCreationIndexByCopy) { k[key] = created })
}

// updateCopyDirs changes the list of directories, durably.
func (s *assignmentStore) updateCopyDirs(change func(appCreationIndexByCopy)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored := s.stored()
	stored.Kept = maps.Clone(stored.Kept)
	change(stored.Kept)
	return s.save(stored)
}

// forgetCopyDirs drops purged directories from the list. It keeps an entry if the copy has been assigned to this host again
// in the meantime.
func (s *assignmentStore) forgetCopyDirs(purged appCreationIndexByCopy) error {
	return s.updateCopyDirs(func(k appCreationIndexByCopy) {
		maps.DeleteFunc(k, func(key topology.CopyKey, created uint64) bool {
			was, ok := purged[key]
			return ok && was == created
		})
	})
}

// copiesWithoutVolumes implements volumes.FileWatch.Copies.
func (s *assignmentStore) copiesWithoutVolumes() map[workload.CopyID]bool {
	stored := s.stored()
	copies := make(map[workload.CopyID]bool, len(stored.Kept))
	for key := range stored.Kept {
		copies[workload.CopyID(key)] = false
	}
	for _, a := range stored.Assignments {
		copies[workload.CopyID(a.Placement.Key())] = true
	}
	maps.DeleteFunc(copies, func(id workload.CopyID, _ bool) bool { return stored.withVolumes[id.App] })
	return copies
}
