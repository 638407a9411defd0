package agent

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// assignmentStore keeps the last accepted assignments of this host, in memory and on disk.
type assignmentStore struct {
	self  *mesh.Self
	store *store
	log   *slog.Logger

	mu  sync.Mutex // held while the assignments are written
	cur atomic.Pointer[storedAssignments]
}

// storedAssignments is the file with the last accepted assignments and the list of copy
// directories. One file keeps the two consistent.
type storedAssignments struct {
	state.HostAssignments
	Kept appCreationIndexByCopy `json:"kept,omitempty"`
	// Retired lists the directories that no copy may use again, until they are in the trash.
	Retired []topology.CopyKey `json:"retired,omitempty"`

	withVolumes map[string]bool // assigned apps with volumes, plus apps whose volumes an assigned app mounts
}

// restore loads the stored assignments, so that the host resumes its work without a leader.
func (s *assignmentStore) restore() error {
	var stored storedAssignments
	err := durable.ReadOrQuarantine(s.store.path(fileAssignments), fileFormat, &stored, s.log,
		"copies run on as they are, and none is started or stopped, until a leader says what this host is to run")
	if err != nil {
		return err
	}
	if stored.MeshID != s.self.MeshID() {
		return nil // no assignments are stored, or they belong to another mesh
	}
	stored.HostAssignments = stored.RevealNewerRules()
	stored.Kept = stored.Kept.withAssignedCopies(stored.Assignments) // older agents did not store the list of copy directories
	s.setCurrent(stored)
	return nil
}

// setCurrent replaces the current assignments in memory.
func (s *assignmentStore) setCurrent(stored storedAssignments) {
	stored.withVolumes = map[string]bool{}
	for i := range stored.Assignments {
		if a := &stored.Assignments[i]; a.Spec.KeepsData() {
			stored.withVolumes[a.Placement.App] = true
		}
		for _, b := range stored.Assignments[i].Borrowed {
			stored.withVolumes[b.Lender.App] = true
		}
	}
	s.cur.Store(&stored)
}

func (s *assignmentStore) Current() state.HostAssignments {
	return s.stored().HostAssignments
}

func (s *assignmentStore) stored() storedAssignments {
	if held := s.cur.Load(); held != nil {
		return *held
	}
	return storedAssignments{}
}

// save writes the assignments to disk before it makes them current. So after a crash, the host never goes back to
// assignments older than those it has acted on. The caller holds mu.
func (s *assignmentStore) save(stored storedAssignments) error {
	stored.Kept = stored.Kept.withAssignedCopies(stored.Assignments)
	onDisk := stored
	onDisk.HostAssignments = stored.HideNewerRules() // the host may go back to the last release
	if err := s.store.save(fileAssignments, onDisk); err != nil {
		return err
	}
	s.setCurrent(stored)
	return nil
}

// appHasVolumes reports whether an app that is placed here has volumes.
func (s *assignmentStore) appHasVolumes(app string) bool { return s.stored().withVolumes[app] }
