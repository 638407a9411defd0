package copies

import (
	"encoding/json"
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

// locallyStoppedCopies has the copies that were stopped on this host.
type locallyStoppedCopies map[workload.CopyID]localStop

// localStop applies to one generation of a copy. A later decision of the mesh makes a new generation, which ends the stop.
type localStop struct {
	Generation uint64 `json:"generation"`
	Rule       string `json:"rule,omitempty"` // the reflex that has stopped the copy; empty for a user's stop
	// Resumed is set if a user has started a copy that a reflex had stopped. It overrides the mesh's record of that stop.
	Resumed bool `json:"resumed,omitempty"`
}

// MarshalJSON writes a user's stop as its generation alone.
func (s localStop) MarshalJSON() ([]byte, error) {
	if s == (localStop{Generation: s.Generation}) {
		return json.Marshal(s.Generation)
	}
	type fields localStop
	return json.Marshal(fields(s))
}

// UnmarshalJSON reads both forms that MarshalJSON writes.
func (s *localStop) UnmarshalJSON(data []byte) error {
	if json.Unmarshal(data, &s.Generation) == nil {
		return nil
	}
	type fields localStop
	return json.Unmarshal(data, (*fields)(s))
}

// resume ends the stop of a copy.
func (stops locallyStoppedCopies) resume(assigned copyAssignment) {
	if stop := stops[assigned.id]; stop.Rule == "" && !stop.Resumed && assigned.stoppedBy == "" {
		delete(stops, assigned.id)
		return
	}
	stops[assigned.id] = localStop{Generation: assigned.target.Generation, Resumed: true}
}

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
	return m.updateLocallyStoppedCopies("stop", id, func(stops locallyStoppedCopies, o copyAssignment) {
		stops[id] = localStop{Generation: o.target.Generation}
	})
}

// StopByRule is StopLocal for a reflex. The copy's report names the rule, so that the mesh keeps the copy stopped on any host.
// It leaves a copy alone that has yet to take up a new generation, because the rule has judged the previous one.
func (m *Manager) StopByRule(id workload.CopyID, rule string) error {
	return m.updateLocallyStoppedCopies("stop", id, func(stops locallyStoppedCopies, o copyAssignment) {
		m.mu.Lock()
		defer m.mu.Unlock()
		stop, exists := stops[id]
		if r := m.runners[id]; r != nil && r.published.st.Generation == o.target.Generation && (!exists || stop.Resumed) {
			stops[id] = localStop{Generation: o.target.Generation, Rule: rule}
		}
	})
}

// StartLocal lets a copy run again that StopLocal or a reflex has stopped. It does not start a copy that the mesh has stopped.
func (m *Manager) StartLocal(id workload.CopyID) error {
	return m.updateLocallyStoppedCopies("start", id, locallyStoppedCopies.resume)
}

// RestartLocal restarts a copy now, regardless of any back-off. It also undoes an earlier call of StopLocal.
func (m *Manager) RestartLocal(id workload.CopyID) error {
	return m.updateLocallyStoppedCopies("restart", id, locallyStoppedCopies.resume)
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
	if o.target.Stopped != "" && o.stoppedBy == "" && verb != "stop" {
		return fmt.Errorf("%s %s: the mesh has stopped it; to run all copies of its app: ganglion start %s", verb, id, id.App)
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
	for id, stop := range m.localStops {
		if o, ok := m.assignments[id]; ok && o.target.Generation == stop.Generation {
			stops[id] = stop
		}
	}
	return stops
}

// effectiveAssignment returns the assignment that the runner should follow. That is the leader's assignment, marked as stopped if
// a user or a reflex has stopped the copy on this host, or if a singleton lacks its lease. The caller holds mu.
func (m *Manager) effectiveAssignment(assigned copyAssignment) copyAssignment {
	switch stop, ok := m.localStops[assigned.id]; {
	case !ok, stop.Generation != assigned.target.Generation, assigned.stoppedOnRequest && assigned.stoppedBy == "":
	case stop.Resumed:
		assigned.target.Stopped, assigned.target.Resumed, assigned.stoppedOnRequest, assigned.stoppedBy = "", true, false, ""
	case stop.Rule != "":
		assigned.stoppedBy = stop.Rule
	default:
		assigned.target.Stopped, assigned.stoppedLocally = locallyStopped+assigned.id.String(), true
	}
	if assigned.stoppedBy != "" {
		assigned.target.Stopped = "stopped by reflex " + assigned.stoppedBy + "; start it with: ganglion start --local " + assigned.id.String()
	}
	return m.markStoppedIfNoLease(assigned)
}
