package agent

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/durable"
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
	causes sync.Map // by bootedCopy, the id of the event
}

// bootedCopy is a copy that starts because its host has booted.
type bootedCopy struct {
	key        topology.CopyKey
	generation uint64
}

// begin emits the event if the last agent ran in another boot. It must precede the starts of copies.
func (b *bootWatch) begin(log *eventLog, assigned topology.HostAssignments) {
	var last bootFile
	if durable.Read(b.store.path(fileBoot), fileFormat, &last) == nil && last.Boot != "" && last.Boot != b.boot && assigned.Host != "" {
		booted := events.HostBooted{Clean: last.Stopped}
		if !last.Stopped {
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
