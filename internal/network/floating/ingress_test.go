package floating

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
)

// newIngressHost returns a host whose ingress answers, with a second interface that its
// configuration does not name.
func newIngressHost(t *testing.T, address string) *host {
	h := newHost(t)
	for device, own := range map[string]string{"eth1": "192.0.2.1/24", "eth2": "2001:db8::1/128"} {
		h.kernel.has[vip.InterfaceAddress{Device: device, Address: netip.MustParsePrefix(own)}] = 0
	}
	h.slice.Ingress = &state.IngressOrder{Spec: intent.Ingress{Address: address}}
	h.SetAssignments(h.slice)
	h.SetIngressReady(true)
	h.pass(firstClaimDelay)
	return h
}

// pass lets time pass, with a leader that renews.
func (h *host) pass(d time.Duration) {
	for end := h.now + d; ; h.now += min(h.Reconcile(), s, end-h.now) {
		h.renew()
		if h.Reconcile(); h.now >= end {
			return
		}
	}
}

// serve grants the address of the ingress, and returns its interface.
func (h *host) serve(token uint64) string {
	h.slice.Leases = nil
	for _, a := range h.WantedAddresses() {
		h.slice.Leases = []state.HeldLease{{App: a, Token: token, Boot: "boot", Hold: 10 * s}}
	}
	h.SetAssignments(h.slice)
	h.pass(0)
	for _, held := range h.AddressesOwnedBy(ingressOwner) {
		return held.Device
	}
	return ""
}

func TestIngressFindsItsInterface(t *testing.T) {
	for address, want := range map[string]string{
		"10.0.0.10/24":     "eth0",
		"10.0.9.9/32":      "eth0", // by the configuration alone
		"192.0.2.10/24":    "eth1",
		"192.0.2.10/32":    "eth1",
		"2001:db8::10/64":  "eth2",
		"192.0.2.10/25":    "eth1 has no address of its own in 192.0.2.0/25",
		"192.0.2.1/24":     "has it already by itself, on eth1",
		"198.51.100.10/24": "no interface has an address in 198.51.100.0/24",
	} {
		h := newIngressHost(t, address)
		device := h.serve(7)
		h.pass(time.Minute)
		why, own := h.IngressAddressProblem()
		if !strings.Contains(device+why, want) || (why == "") != (len(h.AddressesOwnedBy(ingressOwner)) == 1) || own != (address == "192.0.2.1/24") {
			t.Errorf("%s: on %q, obstacle %q, own %t; want %s", address, device, why, own, want)
		}
	}
}

func TestIngressKeepsItsAddressOverShortRestarts(t *testing.T) {
	h := newIngressHost(t, shared.String())
	h.serve(7)
	h.RetainClaims(func(Owner) bool { return false }) // concerns only rules
	for _, restart := range []func(){h.begin, func() { h.SetIngressReady(false) }} {
		restart()
		if h.pass(unreadyGrace - s); !h.on() || len(h.ReleaseUnusedLeases()) > 0 {
			t.Fatal("a short restart has cost the address")
		}
		h.SetIngressReady(true)
		h.pass(time.Minute)
	}
	h.frozen = true
	h.SetIngressReady(false)
	if h.pass(time.Minute); !h.on() {
		t.Error("a freeze has not kept the address")
	}
	h.frozen = false
	if h.pass(0); h.on() || len(h.ReleaseUnusedLeases()) != 1 {
		t.Errorf("without an ingress: on %t, given back %v", h.on(), h.ReleaseUnusedLeases())
	}
	h.frozen = true
	h.SetIngressReady(true)
	if h.pass(time.Minute); h.serve(8) != "" {
		t.Error("it is claimed in a freeze")
	}
}

// A host that fails to add the address says why, leaves the lease to the others, and never gives up.
func TestIngressRetriesAddingItsAddressForever(t *testing.T) {
	h := newIngressHost(t, shared.String())
	h.full = errors.New("no space left on device")
	for token := range uint64(100) {
		h.serve(1 + token)
		if why, _ := h.IngressAddressProblem(); !strings.Contains(why, "no space") || len(h.WantedAddresses()) > 0 {
			t.Fatalf("after a failure: obstacle %q, wants %v", why, h.WantedAddresses())
		}
		h.pass(retryAfter)
	}
	h.full = nil
	if h.serve(101); !h.on() {
		t.Error("it has given up")
	}
}

func TestAddressLeaseIsReleasedIfTheInterfaceIsGone(t *testing.T) {
	h := newIngressHost(t, shared.String())
	h.serve(7)
	clear(h.kernel.has)
	h.kernel.refuse = errors.New("no such device")
	if err := h.Extend("10.0.0.10", 7, h.now+11*s); err == nil {
		t.Fatal("the renewal has put it back")
	}
	if h.pass(2 * s); len(h.ReleaseUnusedLeases()) != 1 {
		t.Errorf("a host without the interface keeps the lease: %v", h.Leases())
	}
}

func TestAddressReleaseWaitsForOpenRequests(t *testing.T) {
	drain := func(h *host) {
		h.slice.Drain = topology.DrainDraining
		h.SetAssignments(h.slice)
	}
	for longest, leave := range map[time.Duration]func(*host){lingerAtDrain: drain, lingerAtShutdown: func(h *host) { h.Halt() }} {
		for _, answered := range []bool{true, false} {
			h := newIngressHost(t, shared.String())
			h.serve(7)
			h.kernel.busy = true
			leave(h)
			if h.pass(longest / 2); !h.on() || len(h.ReleaseUnusedLeases()) > 0 {
				t.Errorf("with an open request: on %t, given back %v", h.on(), h.ReleaseUnusedLeases())
			}
			wait := longest / 2
			if answered {
				h.kernel.busy, wait = false, lingerPoll
			}
			if h.pass(wait); h.on() || len(h.ReleaseUnusedLeases()) != 1 {
				t.Errorf("answered %t, after %s more: on %t, given back %v", answered, wait, h.on(), h.ReleaseUnusedLeases())
			}
		}
	}
}
