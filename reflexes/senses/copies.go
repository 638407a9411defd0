package senses

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Copy describes a copy on this host that the senses monitor.
type Copy struct {
	ID  string // id of the copy, such as "web/2"
	PID int    // the ID of the copy's first process; 0 while it does not run
	// Memory and CPU are the declared resources, in bytes and cores; 0 if not declared.
	Memory int64
	CPU    float64
}

// MonitoredCopies is the list of copies that the senses monitor. Its methods may be called from any goroutine.
type MonitoredCopies struct {
	mu      sync.Mutex
	list    []Copy
	changed chan struct{}
	kills   map[string]reflexes.Uptime // time of each copy's last OOM kill
}

// NewMonitoredCopies returns an empty list.
func NewMonitoredCopies() *MonitoredCopies {
	return &MonitoredCopies{changed: make(chan struct{}), kills: map[string]reflexes.Uptime{}}
}

// Set replaces the list. The variables of a removed copy become Unknown.
func (c *MonitoredCopies) Set(list []Copy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Equal(c.list, list) {
		return
	}
	c.list = slices.Clone(list)
	for id := range c.kills {
		if !slices.ContainsFunc(list, func(k Copy) bool { return k.ID == id }) {
			delete(c.kills, id)
		}
	}
	close(c.changed)
	c.changed = make(chan struct{})
}

// LastOOMKill returns the time of the last known OOM kill in a copy. After an exit, the
// caller compares it with the copy's start. The kill is usually, but not always, known a
// few milliseconds before the process is dead.
func (c *MonitoredCopies) LastOOMKill(id string) (killedAt reflexes.Uptime, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	killedAt, ok = c.kills[id]
	return killedAt, ok
}

// recordOOMKill records the time of an OOM kill in a copy that is in the list.
func (c *MonitoredCopies) recordOOMKill(id string, killedAt reflexes.Uptime) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.ContainsFunc(c.list, func(k Copy) bool { return k.ID == id }) {
		c.kills[id] = killedAt
	}
}

// get returns the list, which must not be modified, and a channel that is closed when it
// changes.
func (c *MonitoredCopies) get() (list []Copy, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.list, c.changed
}
