package topology

import (
	"github.com/ganglion-mesh/ganglion/intent"
)

// Ref identifies a fact permanently. The id of the fact's event is derived from it.
type Ref struct {
	Era   uint64 `json:"era,omitempty"`
	Index uint64 `json:"index,omitempty"` // log index of the command that produced the fact
	Nth   int    `json:"nth,omitempty"`   // position among the command's facts
	At    int64  `json:"at,omitempty"`    // Unix milliseconds by the proposer's clock; for display
}

// Cause is the fact or the host's event that led to a fact. It is zero if there is no known
// cause.
type Cause struct {
	Fact  Ref    `json:"fact,omitzero"`
	Event string `json:"event,omitempty"` // id of the host's event
}

// causeOfAppChange returns the cause of a change to an app's copies. That is the fact which the current command recorded about the
// app or, if there is none, the app's latest earlier fact.
func (fb *factBuilder) causeOfAppChange(app string) Cause {
	for i := len(fb.tx.facts) - 1; i >= 0; i-- {
		if fb.tx.facts[i].causesAppChanges(app) {
			return Cause{Fact: fb.tx.facts[i].Ref}
		}
	}
	e, _ := fb.before.App(app)
	return Cause{Fact: e.Told}
}

// causesAppChanges reports whether the fact is the cause of later changes to an app's copies.
func (f Fact) causesAppChanges(app string) bool {
	switch {
	case f.Intent != nil:
		return f.Intent.Kind == intent.ChangeApp && f.Intent.Name == app
	case f.Rollout != nil:
		return f.Rollout.App == app && f.Rollout.What != RolloutStepped
	}
	return false
}

// hostRemovalCause returns the fact in which this command records the removal of a host, or the zero Cause.
func (fb *factBuilder) hostRemovalCause(host string) Cause {
	for _, f := range fb.tx.facts {
		if f.Removed != nil && f.Removed.Name == host {
			return Cause{Fact: f.Ref}
		}
	}
	return Cause{}
}

// causeOfLeavingHost returns the recorded cause for a copy leaving its host, and the chain of
// rules behind it.
func causeOfLeavingHost(s *State, p Placement) (Cause, string) {
	if p.Evicted != "" {
		return Cause{Event: p.EvictedBy}, p.EvictedChain
	}
	host, _ := s.Host(p.Host)
	if host.Drain == DrainNone {
		return Cause{}, host.DrainChain
	}
	return Cause{Fact: host.Told}, host.DrainChain
}

// linkCauses stores in apps, hosts and placements a reference to their latest fact, as the
// cause of later facts. No decision reads these references.
func (fb *factBuilder) linkCauses() {
	placed := map[CopyKey]Cause{}
	for _, f := range fb.tx.facts {
		switch {
		case f.Copy != nil && f.Copy.To != "":
			placed[f.Copy.Key()] = Cause{Fact: f.Ref}
		case f.Host != nil:
			host, _ := fb.state.hosts.Get([]byte(f.Host.Name))
			next := *host
			next.Told = f.Ref
			fb.state.hosts = insert(fb.state.hosts, f.Host.Name, &next)
		case f.Intent != nil && f.causesAppChanges(f.Intent.Name):
			fb.setLatestAppFact(f.Intent.Name, f.Ref)
		case f.Rollout != nil && f.causesAppChanges(f.Rollout.App):
			fb.setLatestAppFact(f.Rollout.App, f.Ref)
		}
	}

	for key := range fb.tx.changedCopies { // order does not matter
		p, ok := fb.state.Placement(key)
		if !ok || p.Generation != fb.tx.index {
			continue
		}
		if p.Cause = placed[key]; p.Leaving != "" {
			p.Cause, _ = causeOfLeavingHost(fb.state, p)
		} else if p.Cause == (Cause{}) {
			p.Cause = fb.causeOfAppChange(key.App)
		}
		fb.tx.storeLeaderOnlyFields(p)
	}
}

func (fb *factBuilder) setLatestAppFact(name string, to Ref) {
	if e, ok := fb.state.apps.Get([]byte(name)); ok {
		next := e.App
		next.Told = to
		fb.state.apps = insert(fb.state.apps, name, newAppEntry(next, e))
	}
}
