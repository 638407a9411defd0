package agent

import (
	"cmp"
	"log/slog"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// copyEventRecorder records the events of copies together with their causes. It also passes them to the engine that runs
// self-healing rules (reflexes).
type copyEventRecorder struct {
	assignments *assignmentStore
	boot        *rebootDetector
	reflexes    *reflexer.Runtime
	driver      hostDriver
	redact      func(app, text string) string // masks secrets
	events      *eventLog
	log         *slog.Logger
}

// outputLineExplainingExit returns the line of a copy's output that explains its exit. It is empty if there
// is no output, or the driver keeps none.
func (c *copyEventRecorder) outputLineExplainingExit(id workload.CopyID) string {
	if c.driver.outputs == nil {
		return ""
	}
	last, err := c.driver.outputs.LastRun(id)
	if err != nil {
		c.log.Debug("read the last output of a copy", "copy", id.String(), "error", err)
	}
	return workload.FindExitCauseInOutput(c.redact(id.App, last))
}

// writeRunMarker writes a marker for the start or the end of a run into the output of a copy.
func (c *copyEventRecorder) writeRunMarker(e copies.Event) {
	if c.driver.outputs == nil {
		return
	}
	switch d := e.Data.(type) {
	case events.AppExited:
		exit := cmp.Or(d.Signal, "unknown")
		if d.Code != nil {
			exit = strconv.Itoa(*d.Code)
		}
		c.driver.outputs.RecordExit(e.Copy, exit)
	case events.AppFenced:
		c.driver.outputs.RecordExit(e.Copy, "fenced")
	case events.AppStopped:
		c.driver.outputs.RecordExit(e.Copy, "stopped")
	case events.AppStarted:
		c.driver.outputs.RecordStart(e.Copy, d.Start, e.Version)
	case events.AppRestarted:
		c.driver.outputs.RecordStart(e.Copy, d.Start, e.Version)
	}
}

// recordCopyEvent appends an event of a copy to the event log with one plain write, without notifying anyone. The caller
// then calls the returned function to notify the publishers and the reflexes.
func (c *copyEventRecorder) recordCopyEvent(e copies.Event) (id string, notifyListeners func()) {
	c.writeRunMarker(e)
	d := eventlog.New(eventlog.AppSubject(e.Copy.App, strconv.Itoa(e.Copy.N)), e.Data)
	chain, act := c.reflexes.RecentActionOnCopy(e.Copy)
	d = d.With(cmp.Or(e.Cause, act, c.causingEventID(e)), c.assignments.Current().Index).Along(chain)
	recorded, err := c.events.recorder.AppendQuietly(d)
	c.events.logRecordError(d, err)
	return recorded.ID, func() {
		c.reflexes.HandleCopyEvent(e, recorded.ID)
		c.events.recorder.Announce()
	}
}

// causingEventID returns the id of the event that caused the start, reload or stop of a copy: the host's boot, or an
// event of the leader. It returns "" if there is none.
func (c *copyEventRecorder) causingEventID(e copies.Event) string {
	stopped := e.Type == string(workload.NoteStopped)
	if !stopped && e.Type != string(workload.NoteStarted) && e.Type != string(workload.NoteReloaded) {
		return "" // skip the lookup, so that it does not delay the restart after an exit
	}
	assigned := c.assignments.Current()
	i := slices.IndexFunc(assigned.Assignments, func(a state.Assignment) bool { return a.Placement.Key() == topology.CopyKey(e.Copy) })
	if i < 0 {
		return ""
	}
	p := assigned.Assignments[i].Placement
	if stopped && !p.Stopped && p.Generation == e.Generation {
		return "" // this host stopped the copy on its own, without an order from the leader
	}
	return cmp.Or(c.boot.takeBootEventID(p), leader.CauseID(p.Cause, assigned.MeshID))
}
