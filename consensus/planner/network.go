package planner

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// floatingAddressPlanner decides which host gets the lease of each floating IP address.
type floatingAddressPlanner struct {
	view  *meshView
	draft *decisionBuilder
}

// plan grants each unleased floating address to one of the hosts that want it. An unleased address is in use nowhere, so
// granting it is always safe. Grants therefore do not count against the limit on automatic actions, and continue even while
// many hosts look unhealthy.
func (p *floatingAddressPlanner) plan() {
	wanted := p.candidatesByAddress()
	if len(wanted) == 0 {
		return
	}

	declared := p.view.state.ClaimedAddresses()
	for _, addr := range slices.Sorted(maps.Keys(wanted)) {
		l := p.view.lease(addr)
		switch {
		case !declared[addr]:
			continue // the host has yet to learn that the rule which claimed this address was deleted
		case l.live:
			p.draft.wakeAfter(l.left)
			continue
		case p.view.obs.Freeze.All, p.isOwnedByHost(addr):
			continue
		}

		h := chooseAddressHost(wanted[addr], l.Host)
		p.draft.addresses = append(p.draft.addresses, state.LeaseGrant{
			App: addr, Host: h.Name, Boot: h.obs.Kernel, Prev: l.Token, Renewed: l.Renewed, Timers: p.view.obs.Timers.OrDefault(),
		})
		p.draft.granted[addr] = true
		h.addresses++
	}
}

// isOwnedByHost reports whether addr is the ingress's floating address, and some host already has it as one of its own
// addresses, without a lease.
func (p *floatingAddressPlanner) isOwnedByHost(addr string) bool {
	return slices.ContainsFunc(p.view.hosts, func(h *hostPlan) bool { return h.reporting && h.obs.OwnsAddress }) && addr == state.IngressAddress(p.view.state)
}

// candidatesByAddress lists, by address, the hosts that would take the address now. It also counts the leased addresses of each
// host.
func (p *floatingAddressPlanner) candidatesByAddress() map[string][]*hostPlan {
	wanted := map[string][]*hostPlan{}
	for _, h := range p.view.hosts {
		if !h.mayHoldAddress() {
			continue
		}
		for _, addr := range h.obs.Wants {
			if !slices.Contains(wanted[addr], h) {
				wanted[addr] = append(wanted[addr], h)
			}
		}
	}

	if len(wanted) > 0 {
		for _, a := range p.view.state.HeldAddresses() {
			if h := p.view.byName[a.Host]; h != nil {
				h.addresses++
			}
		}
	}
	return wanted
}

func (h *hostPlan) mayHoldAddress() bool {
	return h.reporting && h.Drain == topology.DrainNone && h.obs.Kernel != ""
}

// chooseAddressHost picks the host for a floating address. It prefers a host that is not cordoned, then the host that last
// had the address, then the host with the fewest addresses.
func chooseAddressHost(hosts []*hostPlan, last string) *hostPlan {
	if inService := slices.DeleteFunc(slices.Clone(hosts), func(h *hostPlan) bool { return h.cordon != "" }); len(inService) > 0 {
		hosts = inService
	}
	return slices.MinFunc(hosts, func(a, b *hostPlan) int {
		if (a.Name == last) != (b.Name == last) {
			if a.Name == last {
				return -1
			}
			return 1
		}
		return cmp.Or(cmp.Compare(a.addresses, b.addresses), cmp.Compare(a.Name, b.Name))
	})
}
