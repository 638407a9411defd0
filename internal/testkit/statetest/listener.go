package statetest

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Listener is the state of a mesh as reconstructed from its facts alone.
type Listener struct {
	copies  map[topology.CopyKey]string // host of each
	intents map[string]bool
	hosts   map[string]bool
	Facts   map[state.Ref]state.OutboxEvent
	flaw    string // a cause that was never published
}

// Read updates the reconstructed state from facts.
func (l *Listener) Read(facts []state.OutboxEvent) {
	if l.copies == nil {
		l.copies, l.intents, l.hosts, l.Facts = map[topology.CopyKey]string{}, map[string]bool{}, map[string]bool{}, map[state.Ref]state.OutboxEvent{}
	}
	for _, f := range facts {
		if _, ok := l.Facts[f.Cause.Fact]; !ok && f.Cause.Fact != (state.Ref{}) {
			l.flaw = fmt.Sprintf("%+v comes from what was never told", f)
		}
		l.Facts[f.Ref] = f
		switch {
		case f.Intent != nil && f.Intent.Op == intent.OpRemove:
			delete(l.intents, f.Intent.Kind+"/"+f.Intent.Name)
		case f.Intent != nil:
			l.intents[f.Intent.Kind+"/"+f.Intent.Name] = true
		case f.Host != nil && f.Host.What == state.HostJoined:
			l.hosts[f.Host.Name] = true
		case f.Removed != nil:
			delete(l.hosts, f.Removed.Name)
		case f.Copy != nil && (f.Copy.To == "" || f.Copy.As != nil):
			delete(l.copies, f.Copy.Key())
		case f.Copy != nil:
			l.copies[f.Copy.Key()] = f.Copy.To
		}
	}
}

// Differs describes how the reconstructed state differs from the real one.
func (l *Listener) Differs(s *state.State) string {
	if l.flaw != "" {
		return l.flaw
	}

	if len(l.hosts) != len(s.Hosts()) {
		return fmt.Sprintf("hosts %v, there are %d", l.hosts, len(s.Hosts()))
	}
	n := len(s.Apps()) + len(s.Reflexes()) + len(s.Senses()) + len(s.BackupTargets()) + len(state.NotifiesOf(s)) + len(state.HostBlocksOf(s))
	if _, declared := s.SetOf(state.IngressKey); declared {
		n++
	}
	if len(l.intents) != n {
		return fmt.Sprintf("intents %v, there are %d", l.intents, n)
	}

	for _, p := range s.Placements() {
		if host, ok := l.copies[p.Key()]; (!ok || host != p.Host) && !s.IsFinishedJobRun(p) {
			return fmt.Sprintf("copy %s on %q, it is on %s", p.Key(), host, p.Host)
		}
	}
	for key, host := range l.copies {
		if p, ok := s.Placement(key); !ok || p.Host != host {
			return fmt.Sprintf("copy %s on %s, it is on %q", key, host, p.Host)
		}
	}
	return ""
}
