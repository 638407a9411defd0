package topology

import (
	"github.com/ganglion-mesh/ganglion/intent"
)

// Ref permanently identifies an event that a committed command produced. The published event's id is derived from it.
type Ref struct {
	Era   uint64 `json:"era,omitempty"`
	Index uint64 `json:"index,omitempty"` // log index of the command that produced the event
	Nth   int    `json:"nth,omitempty"`   // position among the events of that command
	At    int64  `json:"at,omitempty"`    // Unix milliseconds by the proposer's clock; for display
}

// Cause points to the earlier event that led to a change. That event comes either from a committed command or from a host.
// The zero value means that the cause is unknown.
type Cause struct {
	Fact  Ref    `json:"fact,omitzero"`
	Event string `json:"event,omitempty"` // id of the causing event, if a host emitted it
}

// causeOfAppChange returns the event that explains a change to an app's copies. That is the app's latest apply or rollout
// event, whether it comes from this command or an earlier one.
func (fb *factBuilder) causeOfAppChange(app string) Cause {
	for i := len(fb.tx.facts) - 1; i >= 0; i-- {
		if fb.tx.facts[i].causesAppChanges(app) {
			return Cause{Fact: fb.tx.facts[i].Ref}
		}
	}
	e, _ := fb.before.App(app)
	return Cause{Fact: e.Told}
}

// causesAppChanges reports whether this event can explain later changes to the app's copies. An apply can, and so can a
// rollout event other than a routine step.
func (f Fact) causesAppChanges(app string) bool {
	switch {
	case f.Intent != nil:
		return f.Intent.Kind == intent.ChangeApp && f.Intent.Name == app
	case f.Rollout != nil:
		return f.Rollout.App == app && f.Rollout.What != RolloutStepped
	}
	return false
}

// hostRemovalCause returns a reference to the "host removed" event if the current command removed the host. Otherwise it
// returns the zero Cause.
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

// linkCauses makes each changed app, host and placement remember the event behind its change. Later events cite it as their
// cause, for "ganglion why". Scheduling never reads these references.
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
