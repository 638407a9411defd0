package control

import (
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
)

// checkIngressAddress rejects declarations that would make the ingress's floating IP address clash with another use. It must
// not be a host's address, lie in one of the mesh's own address ranges, or be the floating IP of a reflex rule.
func checkIngressAddress(st *state.State, members func() []gossip.Member, intents intent.Intents) error {
	declared := state.IngressOf(st).Address
	if intents.Ingress != nil {
		declared = intents.Ingress.Address
	}
	p, err := netip.ParsePrefix(declared)
	if err != nil {
		return nil // no ingress address is declared
	}

	addr := p.Addr()
	for _, c := range addressClaimsToCheck(st, intents) {
		if c.Address == addr.String() {
			return api.Invalidf("ingress.address: reflex %s claims %s too; delete that reflex first, or give one of the two another address", c.Rule.Name, addr)
		}
	}

	if intents.Ingress == nil {
		return nil
	}
	for _, m := range members() {
		_, enrolled := st.Host(m.Name)
		if own, _ := netip.ParseAddr(m.Addr); enrolled && own.Unmap() == addr {
			return api.Invalidf("ingress.address: %s is the address of host %s; declare a spare address of its network", addr, m.Name)
		}
	}

	copies, _ := netip.ParsePrefix(st.Network().Range)
	if st.Services().Range().Contains(addr) || st.NetworkInUse() && copies.Contains(addr) {
		return api.Invalidf("ingress.address: %s is in the service_range or copy_range of the mesh; declare a spare address of the network of the hosts", addr)
	}
	return nil
}

// addressClaimsToCheck lists the floating IP addresses of reflex rules that must be compared with the ingress address. Those
// of the submitted rules are always included. If the ingress is submitted too, its address may be new, so those of the
// existing rules are added.
func addressClaimsToCheck(st *state.State, intents intent.Intents) []state.FloatingIPClaim {
	claims := state.FloatingIPClaimsInRules("", intents.Reflexes)
	for _, app := range intents.Apps {
		claims = append(claims, state.FloatingIPClaimsInRules(app.Name, app.Reflexes)...)
	}
	if intents.Ingress == nil {
		return claims
	}
	return append(claims, slices.DeleteFunc(state.AllFloatingIPClaims(st), func(c state.FloatingIPClaim) bool {
		if c.App != "" {
			return slices.ContainsFunc(intents.Apps, func(a intent.App) bool { return a.Name == c.App })
		}
		return slices.ContainsFunc(intents.Reflexes, func(r intent.Reflex) bool { return r.Name == c.Rule.Name })
	})...)
}
