package cordon

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// Config configures a Manager. Every field is required.
type Config struct {
	// Limits returns the settings that restrict when this host may cordon itself, and a channel that is closed when the mesh
	// is frozen or thawed.
	Limits func() (Limits, <-chan struct{})
	// Changed is called with each new cordon state. It must not block.
	Changed func(api.Cordon)
}

// Manager cordons this host while it is unfit, by driving a State. Its methods are safe for concurrent use, and only Run
// blocks.
type Manager struct {
	cfg  Config
	wake chan struct{} // capacity 1; wakes Run when the host's faults or the cordon settings change

	mu    sync.Mutex
	state State
}

// New returns a Manager for a host that is not cordoned.
func New(cfg Config) *Manager { return &Manager{cfg: cfg, wake: make(chan struct{}, 1)} }

// Run cordons and uncordons this host until ctx ends. It decides again whenever a fault appears or clears, or the cordon
// settings change.
func (m *Manager) Run(ctx context.Context) error {
	for {
		limits, thawed := m.cfg.Limits()
		m.mu.Lock()
		before := m.state.current
		current, wake := m.state.UpdateCordon(time.Now(), limits)
		m.mu.Unlock()
		if current != before {
			m.cfg.Changed(current)
		}

		var due <-chan time.Time
		if !wake.IsZero() {
			due = time.After(time.Until(wake))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
		case <-thawed:
		case <-due:
		}
	}
}

// ReloadLimits makes Run read the cordon settings again.
func (m *Manager) ReloadLimits() { wakeup.Send(m.wake) }

// CurrentCordon returns the cordon of this host. Its cause is empty while the host is in service.
func (m *Manager) CurrentCordon() api.Cordon {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.current
}

// SetDiskError records whether the disk accepts writes. The argument is the reason why writes fail, or "" if they succeed.
func (m *Manager) SetDiskError(reason string) {
	switch {
	case reason == "":
		m.setFault(Disk, api.Cordon{})
	case durable.LacksSpace(reason): // less severe: thanks to reserved space, the host can still save its assignments
		m.setFault(Disk, api.Cordon{Cause: topology.CordonDiskFull, Why: reason})
	default:
		m.setFault(Disk, api.Cordon{Cause: topology.CordonDisk, Why: reason})
	}
}

// SetReachability records the verdict on whether other hosts can reach this host. An undecided verdict leaves the previous one in
// force.
func (m *Manager) SetReachability(verdict reach.Verdict) {
	switch verdict {
	case reach.Reachable, "": // the verdict is empty if the leader's release has no reachability checks
		m.setFault(Witnesses, api.Cordon{})
	case reach.Unreachable:
		m.setFault(Witnesses, api.Cordon{Cause: topology.CordonUnreachable})
	}
}

// SetCordoningRules records the names of the reflex rules that currently ask to cordon this host.
func (m *Manager) SetCordoningRules(rules []string) {
	if len(rules) == 0 {
		m.setFault(Rules, api.Cordon{})
		return
	}
	m.setFault(Rules, api.Cordon{Cause: topology.CordonRule, Why: phrase.List(rules)})
}

func (m *Manager) setFault(source Source, fault api.Cordon) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state.faults[source] != fault {
		m.state.SetFault(source, fault)
		wakeup.Send(m.wake)
	}
}
