package state

import (
	"net/netip"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MaxAddresses limits how many floating IP addresses are leased at a time, and how many one host may ask for.
const MaxAddresses = 1000

// Floating IP addresses reuse the leases of singleton apps, so that one host at a time has each address. Lease.App then
// holds the address in net/netip format; a dot or colon distinguishes it from an app name. Unlike a singleton's lease, an
// address lease has no placement, and it is deleted when it ends. Hosts ask for an address in their reports when one of
// their reflex rules claims it.

// IsAddress reports whether a lease name is an address rather than a singleton.
func IsAddress(leaseName string) bool { return strings.ContainsAny(leaseName, ".:") }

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

// FloatingIPClaim pairs a floating IP address with the reflex rule that asks for it.
type FloatingIPClaim struct {
	Address string // the IP address without a prefix length, such as "10.0.0.5"
	App     string // the app that declares the reflex; empty for a reflex outside of apps
	Rule    intent.Reflex
}

// FloatingIPClaimsInRules lists the floating IP addresses that the given reflex rules ask for. Pass an empty app name for rules that are
// declared outside of an app.
func FloatingIPClaimsInRules(app string, rules []intent.Reflex) (list []FloatingIPClaim) {
	for _, r := range rules {
		for _, a := range r.Act {
			if a.Op != "claim" {
				continue
			}
			if p, err := a.Address(); err == nil {
				list = append(list, FloatingIPClaim{p.Addr().String(), app, r})
			}
		}
	}
	return list
}

// AllFloatingIPClaims lists every floating IP address that a reflex rule of the mesh asks for, each with its rule.
func AllFloatingIPClaims(s *State) []FloatingIPClaim {
	list := FloatingIPClaimsInRules("", reflexSpecs(s.reflexes))
	for e := range s.appsWith(traitClaimsAddress) {
		list = append(list, FloatingIPClaimsInRules(e.Spec.Name, e.Spec.Reflexes)...)
	}
	return list
}

// ClaimedAddresses returns the addresses that the ingress or some reflex claims.
func (s *State) ClaimedAddresses() map[string]bool {
	claimed := map[string]bool{}
	if addr := IngressAddress(s); addr != "" {
		claimed[addr] = true
	}
	for _, c := range AllFloatingIPClaims(s) {
		claimed[c.Address] = true
	}
	return claimed
}
