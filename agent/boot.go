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
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload/process"
)

// bootFile names the boot in which an agent last ran.
type bootFile struct {
	Boot    string `json:"boot"`
	Stopped bool   `json:"stopped,omitempty"` // the agent ended in order
}

// bootWatch records that the host has booted. Its file is a hint: without it, one boot has no event.
type bootWatch struct {
	store  *store
	boot   string
	last   bootFile // as the last agent left it
	causes sync.Map // by bootedCopy, the id of the event
}

// bootedCopy is a copy that starts because its host has booted.
type bootedCopy struct {
	key        topology.CopyKey
	generation uint64
}

// newBootWatch reads the boot of the last agent. After a boot, it removes the records that a loss
// of power has left blank, so it must precede their readers. They were of no use beyond their
// boot. A record that goes blank within a boot is damaged, and its reader says so.
func newBootWatch(st *store, boot string) *bootWatch {
	b := &bootWatch{store: st, boot: boot}
	_ = durable.Read(st.path(fileBoot), fileFormat, &b.last)
	if !b.booted() {
		return b
	}
	reflexes := []string{filepath.Join(st.dir, reflexer.Dir, reflexer.ThrottlesFile), filepath.Join(st.dir, reflexer.Dir, reflexer.AddressesFile)}
	for _, path := range slices.Concat(copies.Unflushed(st.dir), process.Unflushed(st.dir), reflexes) {
		_ = durable.RemoveBlank(path) // its reader reports a file that stays
	}
	return b
}

func (b *bootWatch) booted() bool { return b.last.Boot != "" && b.last.Boot != b.boot }

// begin emits the event if the last agent ran in another boot. It must precede the starts of copies.
func (b *bootWatch) begin(log *eventLog, assigned topology.HostAssignments) {
	if b.booted() && assigned.Host != "" {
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

// cause returns the id of the boot's event for a copy's first start after it, or "".
func (b *bootWatch) cause(p topology.Placement) string {
	found, _ := b.causes.LoadAndDelete(bootedCopy{p.Key(), p.Generation})
	id, _ := found.(string)
	return id
}
