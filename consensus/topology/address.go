package topology

import (
	"net/netip"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MaxAddresses limits how many floating IP addresses are leased at a time, and how many one host may ask for.
const MaxAddresses = 1000

// A claimed address is a floating IP address, which one host at a time holds by a lease. Lease.App holds the address as
// net/netip prints it; the dot or colon distinguishes it from an app name. The state holds only the lease, and no copy
// comes with it. Each host reports the addresses that its own rules want. An ended lease is deleted.

// IsAddress reports whether a lease name is an address rather than a singleton.
func IsAddress(leased string) bool { return strings.ContainsAny(leased, ".:") }

// HeldAddress is an address that is leased to a host.
type HeldAddress struct {
	Address string `json:"address"`
	Host    string `json:"host"`
	Token   uint64 `json:"token"`
}

// HeldAddresses lists the floating IP addresses that are currently leased to a host.
func (s *State) HeldAddresses() (list []HeldAddress) {
	for l := range radix.Values(s.leases) {
		if IsAddress(l.App) && !l.Over {
			list = append(list, HeldAddress{l.App, l.Host, l.Token})
		}
	}
	return list
}

// IngressAddress returns the floating IP address of the ingress without its prefix length, or "" if none is declared.
func IngressAddress(s *State) string {
	if p, err := netip.ParsePrefix(IngressOf(s).Address); err == nil {
		return p.Addr().String()
	}
	return ""
}

// Claim is a reflex that claims a floating IP address.
type Claim struct {
	Address string // without a prefix length, as in Lease.App
	App     string // the app that declares the reflex; empty for a reflex outside of apps
	Rule    intent.Reflex
}

// ClaimsIn lists the address claims among the reflexes of an app. app is "" for reflexes outside of apps.
func ClaimsIn(app string, rules []intent.Reflex) (list []Claim) {
	for _, r := range rules {
		for _, a := range r.Act {
			if a.Op != "claim" {
				continue
			}
			if p, err := a.Address(); err == nil {
				list = append(list, Claim{p.Addr().String(), app, r})
			}
		}
	}
	return list
}

// ClaimsOf lists the address claims of all reflexes in the mesh.
func ClaimsOf(s *State) []Claim {
	list := ClaimsIn("", reflexSpecs(s.reflexes))
	for e := range radix.Values(s.apps) {
		list = append(list, ClaimsIn(e.Spec.Name, e.Spec.Reflexes)...)
	}
	return list
}

// ClaimedAddresses returns the addresses that the ingress or some reflex claims.
func (s *State) ClaimedAddresses() map[string]bool {
	claimed := map[string]bool{}
	if addr := IngressAddress(s); addr != "" {
		claimed[addr] = true
	}
	for _, c := range ClaimsOf(s) {
		claimed[c.Address] = true
	}
	return claimed
}
