package cordon

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/reach"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/phrase"
)

// Config configures a Keeper. Every field is required.
type Config struct {
	// Limits returns the limits, and a channel that is closed when the freeze changes.
	Limits func() (Limits, <-chan struct{})
	// Changed announces a new state. It must not block.
	Changed func(api.Cordon)
}

// Keeper runs the State of this host. Its methods are safe for concurrent use, and only Run blocks.
type Keeper struct {
	cfg  Config
	wake chan struct{} // cap 1

	mu    sync.Mutex
	state State
}

// New returns the Keeper of a host in service.
func New(cfg Config) *Keeper { return &Keeper{cfg: cfg, wake: make(chan struct{}, 1)} }

// Run follows the findings until ctx ends.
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

// Wake makes the Keeper read its limits again.
func (k *Keeper) Wake() { notify.Send(k.wake) }

// Current returns the cordon of this host. Its cause is empty while the host is in service.
func (k *Keeper) Current() api.Cordon {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.current
}

// DiskChanged takes the reason why the disk takes no writes, as package durable words it, or "".
func (k *Keeper) DiskChanged(why string) {
	switch {
	case why == "":
		k.find(Disk, api.Cordon{})
	case durable.LacksSpace(why): // the spare files still let the host store its orders
		k.find(Disk, api.Cordon{Cause: topology.CordonDiskFull, Why: why})
	default:
		k.find(Disk, api.Cordon{Cause: topology.CordonDisk, Why: why})
	}
}

// Judged takes the verdict of other hosts. While they are undecided, the last one stands.
func (k *Keeper) Judged(verdict reach.Verdict) {
	switch verdict {
	case reach.Reachable, "": // a leader of an earlier release asks nobody
		k.find(Witnesses, api.Cordon{})
	case reach.Unreachable:
		k.find(Witnesses, api.Cordon{Cause: topology.CordonUnreachable})
	}
}

// RulesChanged takes the reflexes that cordon this host.
func (k *Keeper) RulesChanged(rules []string) {
	if len(rules) == 0 {
		k.find(Rules, api.Cordon{})
		return
	}
	k.find(Rules, api.Cordon{Cause: topology.CordonRule, Why: phrase.List(rules)})
}

func (k *Keeper) find(source Source, finding api.Cordon) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state.findings[source] != finding {
		k.state.Find(source, finding)
		notify.Send(k.wake)
	}
}
