package names

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// addPerCopyAddresses adds a table entry for each copy of an app with peers = true, which gives every copy a fixed address
// of its own. These entries list no copies; only the app's main entry does. When an update turns the setting off, each copy
// keeps its address until the rollout has replaced it.
func addPerCopyAddresses(t Table, st *state.State, a state.App) {
	for n := 0; ; n++ {
		key := topology.CopyKey{App: a.Spec.Name, N: n}
		service, ok := st.Services().Of(state.PeerService(key))
		if !ok {
			return
		}
		if p, placed := st.Placement(key); placed && a.Versions[p.Version].HasPeers() || a.Spec.HasPeers() && n < a.Spec.Copies() {
			t.Apps[service.App] = App{Slot: service.Slot, Ports: service.Ports}
		}
	}
}

// HasPerCopyAddress reports whether a copy has a service address of its own, because its app has peers = true.
func (t Table) HasPerCopyAddress(key topology.CopyKey) bool {
	return t.Apps[state.PeerService(key)].Slot != 0
}

// peerService returns the service for the fixed address of one copy. The address leads to the copy while it runs, ready or
// not.
func (t Table) peerService(v View, o LocalHostState, name string, key topology.CopyKey) Service {
	entry, app := t.Apps[name], t.Apps[key.App]
	s := Service{App: name, Addr: state.ServiceAddr(v.Range, entry.Slot)}
	var running []Copy
	if i := slices.IndexFunc(app.Copies, func(c Copy) bool { return c.N == key.N }); i >= 0 {
		app.Copies = app.Copies[i : i+1]
		running = v.dropUnroutable(o.runningCopies(key.App, app))
	}
	s.Unready = len(running) > 0 && !running[0].Ready
	for _, p := range entry.Ports {
		s.Ports = append(s.Ports, o.portWithBackends(p, running))
	}
	if v.Network != nil {
		s.Set, s.Networks, s.Others = app.Set, app.JoinedNetworks(), o.undeclaredPortBackends(running)
	}
	return s
}

// IsPerCopyAddress reports whether s is the fixed address of a single copy (peers = true), rather than that of a whole app.
func (s Service) IsPerCopyAddress() bool {
	_, ok := state.ParsePeerService(s.App)
	return ok
}

// Peers yields the number and the fixed address of each copy of an app with peers = true.
func (v View) Peers(app string) iter.Seq2[int, netip.Addr] {
	return func(yield func(int, netip.Addr) bool) {
		first, _ := v.searchService(state.PeerService(topology.CopyKey{App: app}))
		for _, s := range v.Services[first:] {
			if key, ok := state.ParsePeerService(s.App); !ok || key.App != app || !yield(key.N, s.Addr) {
				return
			}
		}
	}
}
