package agent

import (
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload/process"
)

// lastBootRecord records the boot of the host during which an agent last ran.
type lastBootRecord struct {
	Boot    string `json:"boot"`
	Stopped bool   `json:"stopped,omitempty"` // the agent shut down cleanly
}

// rebootDetector detects that the host has rebooted, and emits the event. If its file is lost, only that event is missing.
type rebootDetector struct {
	store        *store
	bootID       string
	last         lastBootRecord // the file as the previous agent left it
	bootEventIDs sync.Map       // the boot event's id for each copy not yet started; keys are copyStartedByBoot
}

// copyStartedByBoot is a copy that starts because its host has booted.
type copyStartedByBoot struct {
	key        topology.CopyKey
	generation uint64
}

// newRebootDetector compares the current boot id with the one that the previous agent saved. After a reboot it also deletes
// state files that a power loss has left blank, so call it before anything reads them. Nothing is lost, because a reboot
// makes their content obsolete. Without a reboot, a blank file means corruption and is left to be reported.
func newRebootDetector(st *store, bootID string) *rebootDetector {
	b := &rebootDetector{store: st, bootID: bootID}
	_ = durable.Read(st.path(fileBoot), fileFormat, &b.last)
	if !b.hasRebooted() {
		return b
	}
	reflexes := []string{filepath.Join(st.dir, reflexer.Dir, reflexer.ThrottlesFile), filepath.Join(st.dir, reflexer.Dir, reflexer.AddressesFile)}
	for _, path := range slices.Concat(copies.ListUnsyncedStateFiles(st.dir), process.ListFilesWithoutFsync(st.dir), reflexes) {
		_ = durable.RemoveIfEmptyOrZeroed(path) // if the removal fails, the code that reads the file reports the damage
	}
	return b
}

func (d *rebootDetector) hasRebooted() bool { return d.last.Boot != "" && d.last.Boot != d.bootID }

// recordBoot emits HostBooted if the previous agent ran in another boot, and saves the current boot id. It must run before
// any copy starts.
func (d *rebootDetector) recordBoot(log *eventLog, assigned state.HostAssignments) {
	if d.hasRebooted() && assigned.Host != "" {
		booted := events.HostBooted{Clean: d.last.Stopped}
		if !d.last.Stopped {
			booted.Reason = "it had lost power or crashed"
		}
		_ = log.recorder.Read(log.recorder.Last(), func(e events.Event) bool {
			booted.SilentMS = max(0, time.Since(e.Time).Milliseconds())
			return false
		})
		e := log.record(eventlog.New(eventlog.HostSubject(assigned.Host), booted).With("", assigned.Index))
		for _, a := range assigned.Assignments {
			d.bootEventIDs.Store(copyStartedByBoot{a.Placement.Key(), a.Placement.Generation}, e.ID)
		}
	}
	d.saveBootRecord(false)
}

func (d *rebootDetector) saveBootRecord(cleanShutdown bool) {
	_ = d.store.save(fileBoot, lastBootRecord{d.bootID, cleanShutdown})
}

// takeBootEventID returns the id of the boot event if this is the copy's first start after a reboot, and "" otherwise.
func (d *rebootDetector) takeBootEventID(p state.Placement) string {
	found, _ := d.bootEventIDs.LoadAndDelete(copyStartedByBoot{p.Key(), p.Generation})
	id, _ := found.(string)
	return id
}
