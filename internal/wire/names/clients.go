package names

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// MaxSources bounds the addresses that a host may name besides the one that it advertises.
const MaxSources = 8

// Members holds the addresses from which the mesh's hosts connect. Every restricted port admits them.
type Members struct {
	// Addrs has the advertised address of each host, and then its other sources. It leaves out the hosts with only private
	// addresses while no app names its own clients, so that a join changes nothing in most meshes.
	Addrs map[string][]netip.Addr `json:"addrs,omitempty"`
}

// Equal reports whether m and o list the same addresses. Either may be nil.
func (m *Members) Equal(o *Members) bool {
	return m == o || maps.EqualFunc(m.byHost(), o.byHost(), slices.Equal)
}

func (m *Members) byHost() map[string][]netip.Addr {
	if m == nil {
		return nil
	}
	return m.Addrs
}

// Sorted returns the addresses of all hosts, each once. m may be nil.
func (m *Members) Sorted() []netip.Addr {
	all := slices.Concat(slices.Collect(maps.Values(m.byHost()))...)
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// buildMembers returns Table.Members. A host that has not reported keeps its previous addresses.
func buildMembers(st *state.State, apps []state.App, reports map[string]Reported, previous *Members) *Members {
	var omitted []netip.Prefix
	if !slices.ContainsFunc(apps, namesClients) {
		omitted = state.BuiltInPrivateRanges.Networks()
	}

	m := &Members{Addrs: map[string][]netip.Addr{}}
	for h := range st.EachHost() {
		addrs := previous.byHost()[h.Name]
		if r, ok := reports[h.Name]; ok {
			addrs = append([]netip.Addr{r.Addr}, r.Sources[:min(len(r.Sources), MaxSources)]...)
		}
		if slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.IsValid() && !InAny(omitted, a) }) {
			m.Addrs[h.Name] = addrs
		}
	}

	if m.Equal(previous) {
		return previous
	}
	return m
}

func namesClients(a state.App) bool {
	for _, p := range a.Spec.Ports {
		if p.Clients != "" {
			return true
		}
	}
	return slices.ContainsFunc(a.Spec.Routes, func(r intent.Route) bool { return r.Clients != "" })
}

// InAny reports whether one of the networks contains addr.
func InAny(networks []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// Access says which clients reach the ports of one host.
type Access struct {
	PrivateRanges string // the setting private_ranges
	Members       *Members
	// Ports has the lists of clients of each restricted port. A client must be in all lists of its port, or be a member.
	Ports map[HostPort][]intent.Clients
}

// HostPort is a port on the network of a host.
type HostPort struct {
	Number uint16
	UDP    bool
}

// Private returns the private networks.
func (a Access) Private() []netip.Prefix { return state.PrivateRangesWith(a.PrivateRanges).Networks() }

// Admitted returns the networks whose addresses are in each of the lists.
func (a Access) Admitted(lists []intent.Clients) (admitted []netip.Prefix) {
	for i, list := range lists {
		networks := list.WithPrivate(state.PrivateRangesWith(a.PrivateRanges)).Networks()
		if i == 0 {
			admitted = networks
		} else {
			admitted = intersectNetworks(admitted, networks)
		}
	}
	return admitted
}

// intersectNetworks returns the networks whose addresses are in both lists. Of two networks that overlap, one contains the other.
func intersectNetworks(first, second []netip.Prefix) (both []netip.Prefix) {
	for _, a := range first {
		for _, b := range second {
			narrower := a
			if b.Bits() > a.Bits() {
				narrower = b
			}
			if a.Overlaps(b) && !slices.Contains(both, narrower) {
				both = append(both, narrower)
			}
		}
	}
	return both
}
