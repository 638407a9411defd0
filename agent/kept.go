package agent

import (
	"maps"

	"github.com/ganglion-mesh/ganglion/agent/data"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// kept lists the copy directories that this mesh may remove: those of copies that it placed
// here. The value is the index at which the app was declared, 0 if unknown. Directories left by
// another mesh, or by an agent that kept no list, are never removed.
type kept map[topology.CopyKey]uint64

// with returns k plus the placed copies and their lenders. A copy adopts an existing directory, unless that
// belongs to an earlier app of the same name. Such an entry stays until the directory is
// removed.
func (k kept) with(placed []topology.Assignment) kept {
	next := maps.Clone(k)
	if next == nil {
		next = kept{}
	}
	for _, a := range data.WithLenders(placed) {
		if key := a.Placement.Key(); next[key] == 0 {
			next[key] = a.Created
		}
	}
	return next
}

// stale reports whether a copy's directory was left by an earlier, deleted app of the same
// name. An app that a restore brings back is the older one, and clears nothing.
func (k kept) stale(key topology.CopyKey, created uint64) bool {
	return k[key] != 0 && k[key] < created
}

// earlier is data.Config.Earlier.
func (s *assignmentStore) earlier(id workload.CopyID, created uint64, clear func() error) error {
	key := topology.CopyKey(id)
	if !s.stored().Kept.stale(key, created) {
		return nil
	}
	s.log.Info("the app was deleted and declared again: removing its files from this host", "copy", id.String())
	if err := clear(); err != nil {
		return err
	}
	return s.amend(func(k kept) { k[key] = created })
}

// amend changes the list of directories, durably.
func (s *assignmentStore) amend(change func(kept)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	held := s.stored()
	held.Kept = maps.Clone(held.Kept)
	change(held.Kept)
	return s.save(held)
}

// forget drops purged directories from the list. Copies that were placed since stay listed.
func (s *assignmentStore) forget(purged kept) error {
	return s.amend(func(k kept) {
		maps.DeleteFunc(k, func(key topology.CopyKey, created uint64) bool {
			was, ok := purged[key]
			return ok && was == created
		})
	})
}
