package agent

import (
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/workload/process"
)

// bootFile records the boot of the host during which an agent last ran.
type bootFile struct {
	Boot    string `json:"boot"`
	Stopped bool   `json:"stopped,omitempty"` // the agent shut down cleanly
}

// bootWatch detects that the host has rebooted, and emits the event. If its file is lost, only that event is missing.
type bootWatch struct {
	store  *store
	boot   string
	last   bootFile // the file as the previous agent left it
	causes sync.Map // maps a bootedCopy to the id of the boot event
}

// bootedCopy is a copy that starts because its host has booted.
type bootedCopy struct {
	key        topology.CopyKey
	generation uint64
}

// newBootWatch reads the boot id that the previous agent saved. After a reboot, it removes the state files that a power
// loss has left blank, so it must run before their readers. Those files are valid only within one boot. A file that goes
// blank within a boot is damaged, and its reader reports that.
func newBootWatch(st *store, boot string) *bootWatch {
	b := &bootWatch{store: st, boot: boot}
	_ = durable.Read(st.path(fileBoot), fileFormat, &b.last)
	if !b.hasRebooted() {
		return b
	}
	reflexes := []string{filepath.Join(st.dir, reflexer.Dir, reflexer.ThrottlesFile), filepath.Join(st.dir, reflexer.Dir, reflexer.AddressesFile)}
	for _, path := range slices.Concat(copies.Unflushed(st.dir), process.Unflushed(st.dir), reflexes) {
		_ = durable.RemoveBlank(path) // its reader reports a file that stays
	}
	return b
}

func (b *bootWatch) hasRebooted() bool { return b.last.Boot != "" && b.last.Boot != b.boot }

// recordBoot emits HostBooted if the previous agent ran in another boot, and saves the current boot id. It must run before
// any copy starts.
func (b *bootWatch) recordBoot(log *eventLog, assigned topology.HostAssignments) {
	if b.hasRebooted() && assigned.Host != "" {
		booted := events.HostBooted{Clean: b.last.Stopped}
		if !b.last.Stopped {
			booted.Reason = "it had lost power or crashed"
		}
		_ = log.recorder.Read(log.recorder.Last(), func(e events.Event) bool {
			booted.SilentMS = max(0, time.Since(e.Time).Milliseconds())
			return false
		})
		e := log.record(events.New(events.HostSubject(assigned.Host), booted).With("", assigned.Index))
		for _, a := range assigned.Assignments {
			b.causes.Store(bootedCopy{a.Placement.Key(), a.Placement.Generation}, e.ID)
		}
	}
	b.save(false)
}

func (b *bootWatch) save(stopped bool) {
	_ = b.store.save(fileBoot, bootFile{b.boot, stopped})
}

// takeBootEventID returns the id of the boot event if this is the copy's first start after a reboot, and "" otherwise.
func (b *bootWatch) takeBootEventID(p topology.Placement) string {
	found, _ := b.causes.LoadAndDelete(bootedCopy{p.Key(), p.Generation})
	id, _ := found.(string)
	return id
}
