package cordon

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/reach"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// Config configures a Keeper. Every field is required.
type Config struct {
	// Limits returns the settings that restrict when this host may cordon itself, and a channel that is closed when the mesh
	// is frozen or thawed.
	Limits func() (Limits, <-chan struct{})
	// Changed is called with each new cordon state. It must not block.
	Changed func(api.Cordon)
}

// Keeper cordons this host while it is unfit, by driving a State. Its methods are safe for concurrent use, and only Run
// blocks.
type Keeper struct {
	cfg  Config
	wake chan struct{} // capacity 1; wakes Run when the host's faults or the cordon settings change

	mu    sync.Mutex
	state State
}

// New returns a Keeper for a host that is not cordoned.
func New(cfg Config) *Keeper { return &Keeper{cfg: cfg, wake: make(chan struct{}, 1)} }

// Run cordons and uncordons this host until ctx ends. It decides again whenever a fault appears or clears, or the cordon
// settings change.
func (k *Keeper) Run(ctx context.Context) error {
	for {
		limits, thawed := k.cfg.Limits()
		k.mu.Lock()
		before := k.state.current
		current, wake := k.state.Step(time.Now(), limits)
		k.mu.Unlock()
		if current != before {
			k.cfg.Changed(current)
		}

		var due <-chan time.Time
		if !wake.IsZero() {
			due = time.After(time.Until(wake))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		case <-thawed:
		case <-due:
		}
	}
}

// Wake makes Run read the cordon settings again.
func (k *Keeper) Wake() { wakeup.Send(k.wake) }

// Current returns the cordon of this host. Its cause is empty while the host is in service.
func (k *Keeper) Current() api.Cordon {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.current
}

// DiskChanged records whether the disk accepts writes. The argument is the reason why writes fail, or "" if they succeed.
func (k *Keeper) DiskChanged(why string) {
	switch {
	case why == "":
		k.setFinding(Disk, api.Cordon{})
	case durable.LacksSpace(why): // less severe: thanks to reserved space, the host can still save its assignments
		k.setFinding(Disk, api.Cordon{Cause: topology.CordonDiskFull, Why: why})
	default:
		k.setFinding(Disk, api.Cordon{Cause: topology.CordonDisk, Why: why})
	}
}

// Judged records the verdict on whether other hosts can reach this host. An undecided verdict leaves the previous one in
// force.
func (k *Keeper) Judged(verdict reach.Verdict) {
	switch verdict {
	case reach.Reachable, "": // the verdict is empty if the leader's release has no reachability checks
		k.setFinding(Witnesses, api.Cordon{})
	case reach.Unreachable:
		k.setFinding(Witnesses, api.Cordon{Cause: topology.CordonUnreachable})
	}
}

// RulesChanged records the names of the reflex rules that currently ask to cordon this host.
func (k *Keeper) RulesChanged(rules []string) {
	if len(rules) == 0 {
		k.setFinding(Rules, api.Cordon{})
		return
	}
	k.setFinding(Rules, api.Cordon{Cause: topology.CordonRule, Why: phrase.List(rules)})
}

func (k *Keeper) setFinding(source Source, finding api.Cordon) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state.findings[source] != finding {
		k.state.Find(source, finding)
		wakeup.Send(k.wake)
	}
}
