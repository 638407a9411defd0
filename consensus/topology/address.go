package topology

import (
	"strings"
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
	for l := range values(s.leases) {
		if IsAddress(l.App) && !l.Over {
			list = append(list, HeldAddress{l.App, l.Host, l.Token})
		}
	}
	return list
}

// ClaimedAddresses returns the addresses that some reflex claims.
func (s *State) ClaimedAddresses() map[string]bool {
	rules := reflexSpecs(s.reflexes)
	for e := range values(s.apps) {
		rules = append(rules, e.Spec.Reflexes...)
	}
	claimed := map[string]bool{}
	for _, r := range rules {
		for _, a := range r.Act {
			if a.Op != "claim" {
				continue
			}
			if p, err := a.Address(); err == nil {
				claimed[p.Addr().String()] = true
			}
		}
	}
	return claimed
}
