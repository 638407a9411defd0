package copies

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ErrUnknownCopy is returned for a copy that this host does not have.
var ErrUnknownCopy = errors.New("no such copy on this host")

const localFile = "local-stops.json"

// locallyStoppedCopies maps each copy that StopLocal stopped to its generation. A later decision of
// the mesh makes a new generation, which ends the stop.
type locallyStoppedCopies map[workload.CopyID]uint64

func loadLocallyStoppedCopies(dir string, log *slog.Logger) (locallyStoppedCopies, error) {
	stops := locallyStoppedCopies{}
	err := durable.ReadOrQuarantine(filepath.Join(dir, localFile), fileFormat, &stops, log, "copies that were stopped with ganglion stop --local run again")
	if err != nil {
		return nil, fmt.Errorf("load local stops: %w", err)
	}
	return stops, nil
}

// fileFormat is the latest format of this package's files.
const fileFormat = 1

// writeFile replaces the file at path by v as JSON, and flushes it to disk.
func writeFile(path string, v any) error {
	b, err := durable.Marshal(fileFormat, v)
	if err != nil {
		return err
	}
	return durable.Replace(path, b, 0o600)
}

// StopLocal stops a copy without asking the leader. The stop survives restarts of the agent and lasts until StartLocal,
// RestartLocal or a later decision of the mesh about the copy. StopLocal does not wait for the copy to exit.
func (m *Manager) StopLocal(id workload.CopyID) error {
	return m.updateLocallyStoppedCopies("stop", id, func(stops locallyStoppedCopies, o copyAssignment) { stops[id] = o.target.Generation })
}

// StartLocal lets a copy run again that was stopped with StopLocal. It does not start a copy that the mesh has stopped.
func (m *Manager) StartLocal(id workload.CopyID) error {
	return m.updateLocallyStoppedCopies("start", id, func(stops locallyStoppedCopies, _ copyAssignment) { delete(stops, id) })
}

// RestartLocal restarts a copy now, regardless of any back-off. It also undoes an earlier call of StopLocal.
func (m *Manager) RestartLocal(id workload.CopyID) error {
	return m.updateLocallyStoppedCopies("restart", id, func(stops locallyStoppedCopies, _ copyAssignment) { delete(stops, id) })
}

// updateLocallyStoppedCopies edits the list of copies that were stopped with "ganglion stop --local". It saves the list before the
// change takes effect. If the disk is full or otherwise refuses writes, the change applies anyway, and Manager.SaveLocallyStoppedCopies
// saves it later.
func (m *Manager) updateLocallyStoppedCopies(verb string, id workload.CopyID, fn func(locallyStoppedCopies, copyAssignment)) error {
	m.diskMu.Lock() // lets only one caller at a time edit and save the list
	defer m.diskMu.Unlock()
	m.mu.Lock()
	o, ok := m.assignments[id]
	previous, next := m.localStops, m.listLocallyStoppedCopies()
	m.mu.Unlock()
	if !ok {
		return fmt.Errorf("%s %s: %w", verb, id, ErrUnknownCopy)
	}
	if o.target.Stopped != "" && verb != "stop" {
		return fmt.Errorf("%s %s: the mesh has stopped it; use ganglion start without --local", verb, id)
	}

	if fn(next, o); m.stopsUnsaved || !maps.Equal(next, previous) {
		err := writeFile(filepath.Join(m.cfg.Dir, localFile), next)
		refusal := durable.WriteFailureReason(err)
		if err != nil && refusal == "" {
			return fmt.Errorf("%s %s: save local stops: %w", verb, id, err)
		}
		if m.stopsUnsaved = err != nil; m.stopsUnsaved {
			m.log.Warn("the "+verb+" on this host is not saved yet: a restart of the agent undoes it", "copy", id.String(), "why", refusal)
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.localStops = next
	// Queue the restart under the same lock that clears the stop. Otherwise the runner could start the copy first, and then
	// restart it right away.
	if verb == "restart" {
		m.restarts[id] = true
	}
	m.triggerReconcile()
	return nil
}

// SaveLocallyStoppedCopies retries saving the list of copies that were stopped with "ganglion stop --local", if an earlier write failed.
// Call it when the disk accepts writes again.
func (m *Manager) SaveLocallyStoppedCopies() error {
	m.diskMu.Lock()
	defer m.diskMu.Unlock()
	if !m.stopsUnsaved {
		return nil
	}
	m.mu.Lock()
	stops := m.listLocallyStoppedCopies()
	m.mu.Unlock()
	if err := writeFile(filepath.Join(m.cfg.Dir, localFile), stops); err != nil {
		return fmt.Errorf("save local stops: %w", err)
	}
	m.stopsUnsaved = false
	return nil
}

const locallyStopped = "stopped on this host; start it with: ganglion start --local "

// listLocallyStoppedCopies returns the copies that a user has stopped with "ganglion stop --local". It leaves out copies that the
// leader has since removed or given a new generation, which cancels such a stop. The caller holds mu.
func (m *Manager) listLocallyStoppedCopies() locallyStoppedCopies {
	stops := locallyStoppedCopies{}
	for id, gen := range m.localStops {
		if o, ok := m.assignments[id]; ok && o.target.Generation == gen {
			stops[id] = gen
		}
	}
	return stops
}

// effectiveAssignment returns the assignment that the runner should follow. That is the leader's assignment, marked as stopped if
// a user has stopped the copy on this host, or if a singleton lacks its lease. The caller holds mu.
func (m *Manager) effectiveAssignment(assigned copyAssignment) copyAssignment {
	if gen, ok := m.localStops[assigned.id]; ok && gen == assigned.target.Generation && assigned.target.Stopped == "" {
		assigned.target.Stopped = locallyStopped + assigned.id.String()
	}
	return m.markStoppedIfNoLease(assigned)
}
