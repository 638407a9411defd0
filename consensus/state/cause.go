package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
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
func (eb *eventBuilder) causeOfAppChange(app string) Cause {
	for i := len(eb.tx.events) - 1; i >= 0; i-- {
		if eb.tx.events[i].causesAppChanges(app) {
			return Cause{Fact: eb.tx.events[i].Ref}
		}
	}
	e, _ := eb.before.App(app)
	return Cause{Fact: e.Told}
}

// causesAppChanges reports whether this event can explain later changes to the app's copies. An apply can, and so can a
// rollout event other than a routine step.
func (e OutboxEvent) causesAppChanges(app string) bool {
	switch {
	case e.Intent != nil:
		return e.Intent.Kind == intent.ChangeApp && e.Intent.Name == app
	case e.Rollout != nil:
		return e.Rollout.App == app && e.Rollout.What != RolloutStepped
	}
	return false
}

// hostRemovalCause returns a reference to the "host removed" event if the current command removed the host. Otherwise it
// returns the zero Cause.
func (eb *eventBuilder) hostRemovalCause(host string) Cause {
	for _, f := range eb.tx.events {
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
	if host.Drain == topology.DrainNone {
		return Cause{}, host.DrainChain
	}
	return Cause{Fact: host.Told}, host.DrainChain
}

// storeCausingEventRefs makes each changed app, host and placement remember the event behind its change. Later events cite it as their
// cause, for "ganglion why". Scheduling never reads these references.
func (eb *eventBuilder) storeCausingEventRefs() {
	placed := map[topology.CopyKey]Cause{}
	for _, f := range eb.tx.events {
		switch {
		case f.Copy != nil && f.Copy.To != "":
			placed[f.Copy.Key()] = Cause{Fact: f.Ref}
		case f.Host != nil:
			host, _ := eb.state.hosts.Get([]byte(f.Host.Name))
			next := *host
			next.Told = f.Ref
			eb.state.hosts = insert(eb.state.hosts, f.Host.Name, &next)
		case f.Intent != nil && f.causesAppChanges(f.Intent.Name):
			eb.setLatestAppEvent(f.Intent.Name, f.Ref)
		case f.Rollout != nil && f.causesAppChanges(f.Rollout.App):
			eb.setLatestAppEvent(f.Rollout.App, f.Ref)
		}
	}

	for key := range eb.tx.changedCopies { // order does not matter
		p, ok := eb.state.Placement(key)
		if !ok || p.Generation != eb.tx.index {
			continue
		}
		if p.Cause = placed[key]; p.Leaving != "" {
			p.Cause, _ = causeOfLeavingHost(eb.state, p)
		} else if p.Cause == (Cause{}) {
			p.Cause = eb.causeOfAppChange(key.App)
		}
		eb.tx.storeWithoutNotifyingHost(p)
	}
}

func (eb *eventBuilder) setLatestAppEvent(name string, eventRef Ref) {
	if e, ok := eb.state.apps.Get([]byte(name)); ok && e.Told != eventRef { // each command of a batch sees the earlier events again
		next := e.App
		next.Told = eventRef
		eb.state.apps = insert(eb.state.apps, name, newAppEntry(next, e))
	}
}
