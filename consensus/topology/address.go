package topology

import (
	"net/netip"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// MaxAddresses bounds the addresses that are leased at a time, and those that one
// host may want.
const MaxAddresses = 1000

// A claimed address is leased like a singleton. Lease.App holds the address as net/netip
// prints it; the dot or colon distinguishes it from an app name. The state holds only the
// lease: no copy comes with it, and each host reports the addresses that its own rules want.
// The lease is deleted when it is over.

// IsAddress reports whether a lease name is an address rather than a singleton.
func IsAddress(leased string) bool { return strings.ContainsAny(leased, ".:") }

// HeldAddress is an address that is leased to a host.
type HeldAddress struct {
	Address string `json:"address"`
	Host    string `json:"host"`
	Token   uint64 `json:"token"`
}

// HeldAddresses lists the addresses whose leases are not over.
func (s *State) HeldAddresses() (list []HeldAddress) {
	for l := range radix.Values(s.leases) {
		if IsAddress(l.App) && !l.Over {
			list = append(list, HeldAddress{l.App, l.Host, l.Token})
		}
	}
	return list
}

// IngressAddress returns the address of the ingress as its lease names it, or "" if none is declared.
func IngressAddress(s *State) string {
	if p, err := netip.ParsePrefix(IngressOf(s).Address); err == nil {
		return p.Addr().String()
	}
	return ""
}

// Claim is a rule that claims an address.
type Claim struct {
	Address string // as its lease names it
	App     string // in which the rule is declared; empty: outside of apps
	Rule    intent.Reflex
}

// ClaimsIn lists the claims of rules that are declared in an app, or outside of apps for "".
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

// ClaimsOf lists the claims of all rules.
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
