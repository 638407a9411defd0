package topologytest

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Listener is the state of a mesh as reconstructed from its facts alone.
type Listener struct {
	copies  map[topology.CopyKey]string // host of each
	intents map[string]bool
	hosts   map[string]bool
	Facts   map[topology.Ref]topology.Fact
	flaw    string // a cause that was never published
}

// Read updates the reconstructed state from facts.
func (st *Listener) Read(facts []topology.Fact) {
	if st.copies == nil {
		st.copies, st.intents, st.hosts, st.Facts = map[topology.CopyKey]string{}, map[string]bool{}, map[string]bool{}, map[topology.Ref]topology.Fact{}
	}
	for _, f := range facts {
		if _, ok := st.Facts[f.Cause.Fact]; !ok && f.Cause.Fact != (topology.Ref{}) {
			st.flaw = fmt.Sprintf("%+v comes from what was never told", f)
		}
		st.Facts[f.Ref] = f
		switch {
		case f.Intent != nil && f.Intent.Op == intent.OpRemove:
			delete(st.intents, f.Intent.Kind+"/"+f.Intent.Name)
		case f.Intent != nil:
			st.intents[f.Intent.Kind+"/"+f.Intent.Name] = true
		case f.Host != nil && f.Host.What == topology.HostJoined:
			st.hosts[f.Host.Name] = true
		case f.Removed != nil:
			delete(st.hosts, f.Removed.Name)
		case f.Copy != nil && (f.Copy.To == "" || f.Copy.As != nil):
			delete(st.copies, f.Copy.Key())
		case f.Copy != nil:
			st.copies[f.Copy.Key()] = f.Copy.To
		}
	}
}

// Differs describes how the reconstructed state differs from the real one.
func (st *Listener) Differs(s *topology.State) string {
	if st.flaw != "" {
		return st.flaw
	}

	if len(st.hosts) != len(s.Hosts()) {
		return fmt.Sprintf("hosts %v, there are %d", st.hosts, len(s.Hosts()))
	}
	n := len(s.Apps()) + len(s.Reflexes()) + len(s.Senses()) + len(s.BackupTargets()) + len(topology.NotifiesOf(s)) + len(topology.HostBlocksOf(s))
	if _, declared := s.SetOf(topology.IngressKey); declared {
		n++
	}
	if len(st.intents) != n {
		return fmt.Sprintf("intents %v, there are %d", st.intents, n)
	}

	for _, p := range s.Placements() {
		if host, ok := st.copies[p.Key()]; (!ok || host != p.Host) && !s.Spent(p) {
			return fmt.Sprintf("copy %s on %q, it is on %s", p.Key(), host, p.Host)
		}
	}
	for key, host := range st.copies {
		if p, ok := s.Placement(key); !ok || p.Host != host {
			return fmt.Sprintf("copy %s on %s, it is on %q", key, host, p.Host)
		}
	}
	return ""
}
