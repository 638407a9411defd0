package agent

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The directory of a copy without volumes normally waits for the copy's return. It is retired if a later copy of that number
// would find stale files in it: those of a surge copy, and those that have moved to another host.

// retiredAfter returns the list of retired directories that goes with the next assignments.
func (s storedAssignments) retiredAfter(next state.HostAssignments) []topology.CopyKey {
	retired := slices.Clone(s.Retired)
	for _, a := range s.Assignments {
		key := a.Placement.Key()
		moved := slices.ContainsFunc(s.Transfers, func(o state.TransferOrder) bool { return o.Files && o.Final && o.App == key.App && o.N == key.N })
		if (a.Surge || moved) && a.Data.ID == 0 && !isAssigned(next, key) && !slices.Contains(retired, key) {
			retired = append(retired, key)
		}
	}
	return retired
}

func isAssigned(s state.HostAssignments, key topology.CopyKey) bool {
	return slices.ContainsFunc(s.Assignments, func(a state.Assignment) bool { return a.Placement.Key() == key })
}

// clearRetiredDir calls clear if the copy's directory is retired, and then takes it off the list. It implements
// volumes.Config.Retired.
func (s *assignmentStore) clearRetiredDir(id workload.CopyID, clear func() error) error {
	if !slices.Contains(s.stored().Retired, topology.CopyKey(id)) {
		return nil
	}
	if err := clear(); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	stored := s.stored()
	stored.Retired = slices.DeleteFunc(slices.Clone(stored.Retired), func(key topology.CopyKey) bool { return key == topology.CopyKey(id) })
	return s.save(stored)
}

// clearRetiredDirs moves the retired directories whose copies have ended to the trash.
func (h *housekeeper) clearRetiredDirs(ctx context.Context) {
	for _, key := range h.assignments.stored().Retired {
		id := workload.CopyID(key)
		isUnused := func() bool {
			reports, index := h.copies.ReportsWithIndex()
			return index != 0 && !slices.ContainsFunc(reports, func(r copies.CopyReport) bool { return r.ID == id })
		}
		if err := h.data.ClearRetiredDir(ctx, id, isUnused); err != nil {
			h.log.Warn("set the directory of an ended copy aside", "copy", key.String(), "error", err)
		}
	}
}
