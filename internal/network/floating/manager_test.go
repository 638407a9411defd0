package floating

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const s = time.Second

var (
	shared = netip.MustParsePrefix("10.0.0.10/24")
	rule   = Owner{Rule: "vip", Target: reflexes.Host()}
)

// kernel is a fake kernel in virtual time. It removes an address one second after its lifetime
// ends.
type kernel struct {
	now       *time.Duration
	has       map[vip.InterfaceAddress]time.Duration // until when; 0: for ever
	announced int
	slow      time.Duration // delay before the next Put takes effect
	fail      error         // of Remove
	refuse    error         // of Put
	deaf      int           // how many of the next lists fail
	busy      bool          // a request is open
}

func (k *kernel) List() (list []vip.InterfaceAddress, err error) {
	if k.deaf > 0 {
		k.deaf--
		return nil, errors.New("results may be incomplete or inconsistent")
	}
	for p, until := range k.has {
		if until != 0 && *k.now >= until {
			delete(k.has, p)
			continue
		}
		list = append(list, p)
	}
	// The host's own addresses never expire, and are the primary ones.
	slices.SortFunc(list, func(a, b vip.InterfaceAddress) int { return cmp.Compare(k.has[a], k.has[b]) })
	return list, nil
}

func (k *kernel) Put(device string, a netip.Prefix, life time.Duration) error {
	*k.now += k.slow
	k.slow = 0
	if k.refuse != nil {
		return k.refuse
	}
	if life < s || life%s != 0 {
		return errors.New("want whole seconds")
	}
	k.has[vip.InterfaceAddress{Device: device, Address: a}] = *k.now + life + vip.MaxExpiryDelay
	return nil
}

func (k *kernel) Remove(device string, a netip.Prefix) error {
	if k.fail == nil {
		delete(k.has, vip.InterfaceAddress{Device: device, Address: a})
	}
	return k.fail
}

func (k *kernel) Announce(string, netip.Addr) error { k.announced++; return nil }

func (k *kernel) Busy(netip.Addr) bool { return k.busy }

// host is one host with a Manager, whose agent can restart.
type host struct {
	*Manager
	t            *testing.T
	disk         []byte
	now          time.Duration
	kernel       *kernel
	full         error // of Save
	leased, lost int
	frozen       bool
	slice        state.HostAssignments
}

func newHost(t *testing.T) *host {
	h := &host{t: t, now: 1000 * s}
	h.kernel = &kernel{now: &h.now, has: map[vip.InterfaceAddress]time.Duration{{Device: "eth0", Address: netip.MustParsePrefix("10.0.0.1/24")}: 0}}
	h.begin()
	return h
}

// begin starts the agent anew.
func (h *host) begin() {
	h.t.Helper()
	k, err := New(Config{
		Load: func() ([]byte, error) { return h.disk, nil }, Save: func(b []byte) error {
			if h.full == nil {
				h.disk = b
			}
			return h.full
		},
		Clock: func() (string, time.Duration) { return "boot", h.now }, Kernel: h.kernel,
		Device: func(a netip.Addr) (string, error) {
			if !netip.MustParsePrefix("10.0.0.0/16").Contains(a) {
				return "", errors.New("not allowed")
			}
			return "eth0", nil
		},
		Leased: func(Owner) { h.leased++ }, Lost: func(Owner) { h.lost++ },
		Frozen: func() bool { return h.frozen },
	})
	if err != nil {
		h.t.Fatal(err)
	}
	h.Manager = k
	h.SetAssignments(h.slice)
}

// grant gives the host the lease, or takes it away with token 0.
func (h *host) grant(token uint64) {
	h.slice.Leases = nil
	if token > 0 {
		h.slice.Leases = []state.HeldLease{{App: "10.0.0.10", Token: token, Boot: "boot", Hold: 10 * s}}
	}
	h.SetAssignments(h.slice)
}

// renew has the lease renewed by a request that is sent now.
func (h *host) renew() {
	h.t.Helper()
	for _, l := range h.Leases() {
		if err := h.Extend(l.App, l.Token, h.now+l.Hold); err != nil {
			h.t.Error(err)
		}
	}
}

func (h *host) on() bool {
	list, _ := h.kernel.List()
	return slices.Contains(list, vip.InterfaceAddress{Device: "eth0", Address: shared})
}

// claim takes the address over under a token.
func (h *host) claim(token uint64) {
	h.t.Helper()
	h.RequestLease(rule, shared)
	h.Reconcile()
	h.grant(token)
	h.renew()
	if said, err := h.Claim(rule, shared); err != nil || !strings.Contains(said, "on eth0, token") {
		h.t.Fatalf("claim: %q, %v", said, err)
	}
}

func TestAddressIsHeldOnlyUnderItsLease(t *testing.T) {
	h := newHost(t)
	if _, err := h.Claim(rule, shared); err == nil || h.on() {
		t.Fatalf("claimed without a lease: %v", err)
	}
	if h.RequestLease(rule, shared); len(h.WantedAddresses()) > 0 {
		t.Error("it is wanted before it was looked whether this host can have it")
	}
	if h.Reconcile(); !slices.Equal(h.WantedAddresses(), []string{"10.0.0.10"}) {
		t.Errorf("wants %v", h.WantedAddresses())
	}
	if _, asking, _ := h.LeaseStatus(rule, shared.Addr()); !asking {
		t.Error("it is not told that it is only just asked for")
	}
	h.claim(7)
	if h.leased == 0 || !h.on() || h.kernel.announced == 0 || len(h.ReleaseUnusedLeases()) > 0 || h.AddressesOwnedBy(rule)[0].Token != 7 {
		t.Errorf("leased %d, on %v, announced %d, ended %v, %v", h.leased, h.on(), h.kernel.announced, h.ReleaseUnusedLeases(), h.AddressesOwnedBy(rule))
	}
	for range 10 { // the address is announced a few times, not with each renewal
		h.now += s
		h.Reconcile()
		h.renew()
	}
	if !h.on() || h.kernel.announced != len(announceAfter) {
		t.Errorf("on %v, announced %d times", h.on(), h.kernel.announced)
	}
	h.RetainClaims(func(Owner) bool { return false }) // the rule clears
	if h.on() || len(h.WantedAddresses()) > 0 {
		t.Error("it is kept though nobody wants it")
	}
	if ended := h.ReleaseUnusedLeases(); len(ended) != 1 || ended[0].Token != 7 {
		t.Errorf("given back: %v", ended)
	}
	h.begin() // a returned lease is never used again, even after a restart
	h.RequestLease(rule, shared)
	h.Reconcile()
	if h.renew(); len(h.Leases()) > 0 || len(h.ReleaseUnusedLeases()) != 1 {
		t.Errorf("renews %v, ended %v", h.Leases(), h.ReleaseUnusedLeases())
	}
}

// An agent that may not add addresses returns the lease at once, reports why, and stops asking
// for it. Another host may be able to use it.
func TestAgentWithoutPrivilegesReleasesAddressLease(t *testing.T) {
	h := newHost(t)
	h.kernel.refuse, h.kernel.fail = syscall.EPERM, syscall.EPERM
	h.RequestLease(rule, shared)
	h.Reconcile()
	h.grant(7)
	h.renew()
	if _, err := h.Claim(rule, shared); !errors.Is(err, syscall.EPERM) {
		t.Fatalf("claim: %v", err)
	}
	if ended := h.ReleaseUnusedLeases(); len(ended) != 1 || ended[0].Token != 7 {
		t.Errorf("given back: %v", ended)
	}
	for range 3 {
		h.now += s
		h.RequestLease(rule, shared)
		h.Reconcile()
		if _, _, why := h.LeaseStatus(rule, shared.Addr()); len(h.WantedAddresses()) > 0 || !strings.Contains(why, "not permitted") {
			t.Errorf("wants %v; why not: %s", h.WantedAddresses(), why)
		}
	}
}

// The kernel has removed the address by the end of its lease, whatever the agent does.
func TestKernelRemovesAddressWhenLeaseExpires(t *testing.T) {
	for late := time.Duration(0); late < 9*s; late += 130 * time.Millisecond {
		h := newHost(t)
		h.RequestLease(rule, shared)
		h.Reconcile()
		h.grant(7)
		sent := h.now
		l := h.Leases()[0]
		h.now += late // the answer
		if err := h.Extend(l.App, l.Token, sent+l.Hold); err != nil {
			t.Fatal(err)
		}
		_, err := h.Claim(rule, shared)
		if on := h.on(); on != (err == nil) || on != (late < 7800*time.Millisecond) && (late < 7700*time.Millisecond || late > 7800*time.Millisecond) {
			t.Errorf("%s late: on %v, %v", late, on, err)
		}
		if h.now = sent + l.Hold; h.on() {
			t.Errorf("%s late: it is on when its lease is over", late)
		}
	}
	// The agent stalls between reading the clock and adding the address.
	h := newHost(t)
	h.claim(7)
	until := h.now + 10*s
	h.now += 100 * time.Millisecond
	h.kernel.slow = 4 * s
	if err := h.Extend("10.0.0.10", 7, until+1); err != nil || !h.on() {
		t.Fatal(err)
	}
	if h.now = until + 1; h.on() {
		t.Error("it is on when its lease is over")
	}
}

func TestPausedHostRemovesItsAddressUntilRenewal(t *testing.T) {
	h := newHost(t)
	h.claim(7)
	if h.RemoveAddressesUntilRenewed(); h.on() || h.lost > 0 {
		t.Fatalf("on %v, lost %d", h.on(), h.lost)
	}
	if h.Reconcile(); len(h.ReleaseUnusedLeases()) > 0 {
		t.Fatal("it gives back what it may get back")
	}
	h.now += s
	if h.renew(); !h.on() {
		t.Error("renewed, and not back")
	}
	h.now += 11 * s
	if h.Reconcile(); h.on() || h.lost > 0 {
		t.Errorf("not renewed: on %v, lost %d", h.on(), h.lost)
	}
	h.now += 11 * s
	if h.Reconcile(); h.lost != 1 || len(h.AddressesOwnedBy(rule)) > 0 {
		t.Errorf("not renewed for long: lost %d times", h.lost)
	}
}

func TestLostLeaseRemovesTheAddress(t *testing.T) {
	for _, token := range []uint64{0, 9} {
		h := newHost(t)
		h.claim(7)
		h.grant(token)
		if h.Reconcile(); h.on() || h.lost != 1 {
			t.Errorf("token %d: on %v, lost %d", token, h.on(), h.lost)
		}
		if token != 0 { // the rule wants the new lease, but has not asked again yet
			if h.renew(); len(h.ReleaseUnusedLeases()) > 0 || h.leased < 2 {
				t.Errorf("the new lease is given back: %v", h.ReleaseUnusedLeases())
			}
			h.claim(token)
		}
	}
	h := newHost(t)
	h.claim(7)
	h.slice.Drain = topology.DrainDraining
	h.SetAssignments(h.slice)
	if h.Reconcile(); h.on() || len(h.ReleaseUnusedLeases()) != 1 || len(h.WantedAddresses()) > 0 {
		t.Errorf("a host that is emptied: on %v, ended %v, wants %v", h.on(), h.ReleaseUnusedLeases(), h.WantedAddresses())
	}
}

// A restarted agent keeps the addresses of its previous run, and removes those whose lease is
// gone.
func TestRestartedAgentKeepsOnlyFloatingIPsThatAreStillLeased(t *testing.T) {
	h := newHost(t)
	h.claim(7)
	told := h.kernel.announced
	h.now += s
	h.begin()
	if h.Reconcile(); !h.on() || len(h.ReleaseUnusedLeases()) > 0 {
		t.Fatalf("on %v, ended %v", h.on(), h.ReleaseUnusedLeases())
	}
	if h.renew(); !h.on() || h.kernel.announced != told || h.lost > 0 {
		t.Errorf("on %v, announced again %d times", h.on(), h.kernel.announced-told)
	}
	h.now += s
	h.slice.Leases = nil
	h.begin()
	if h.Reconcile(); h.on() || h.lost != 1 {
		t.Errorf("without its lease: on %v, lost %d", h.on(), h.lost)
	}
}

// A host's own addresses are left alone, and a host returns a lease that it cannot use.
func TestHostKeepsItsStaticIPsAndReturnsUnusableAddressLeases(t *testing.T) {
	for what, c := range map[string]struct {
		has, want, why string
	}{
		"its own":         {"10.0.0.10/24", "10.0.0.10/24", "by itself"},
		"its own, alone":  {"10.0.0.10/32", "10.0.0.10/24", "by itself"},
		"another network": {"10.0.1.1/24", "10.0.2.10/24", "claim 10.0.2.10/32"},
		"not allowed":     {"10.0.1.1/24", "10.9.0.1/24", "not allowed"},
	} {
		h := newHost(t)
		h.kernel.has[vip.InterfaceAddress{Device: "eth0", Address: netip.MustParsePrefix(c.has)}] = 0
		a := netip.MustParsePrefix(c.want)
		h.RequestLease(rule, a)
		h.Reconcile()
		if _, _, why := h.LeaseStatus(rule, a.Addr()); !strings.Contains(why, c.why) && c.why != "not allowed" || len(h.WantedAddresses()) > 0 {
			t.Errorf("%s: %q, wants %v", what, why, h.WantedAddresses())
		}
		h.slice.Leases = []state.HeldLease{{App: a.Addr().String(), Token: 3, Boot: "boot", Hold: 10 * s}}
		h.SetAssignments(h.slice)
		if ended := h.ReleaseUnusedLeases(); len(ended) != 1 {
			t.Errorf("%s: a lease of no use is kept: %v", what, ended)
		}
		if list, _ := h.kernel.List(); len(list) != 2 && what != "its own, alone" && what != "its own" {
			t.Errorf("%s: the host has %v", what, list)
		}
	}
	h := newHost(t)
	h.RequestLease(rule, netip.MustParsePrefix("10.0.2.10/32"))
	if h.Reconcile(); len(h.WantedAddresses()) != 1 {
		t.Error("an address for itself needs no network")
	}
}

// A lease is not given back while its address could not be taken off.
func TestLeaseIsKeptIfAddressRemovalFails(t *testing.T) {
	h := newHost(t)
	h.claim(7)
	h.kernel.fail = errors.New("busy")
	h.RetainClaims(func(Owner) bool { return false })
	if h.Reconcile(); !h.on() || len(h.ReleaseUnusedLeases()) > 0 || len(h.Leases()) > 0 {
		t.Errorf("on %v, ended %v, renews %v", h.on(), h.ReleaseUnusedLeases(), h.Leases())
	}
	h.kernel.fail = nil
	if h.Reconcile(); h.on() || len(h.ReleaseUnusedLeases()) != 1 {
		t.Errorf("on %v, ended %v", h.on(), h.ReleaseUnusedLeases())
	}
}

// A list of addresses that fails says nothing about whether a host can have one.
func TestFailedAddressListingKeepsTheLease(t *testing.T) {
	for deaf := range 4 {
		h := newHost(t)
		h.RequestLease(rule, shared)
		h.Reconcile()
		h.grant(1)
		h.renew()
		h.kernel.deaf = deaf
		h.Reconcile()
		if ended := h.ReleaseUnusedLeases(); len(ended) > 0 || len(h.WantedAddresses()) != 1 {
			t.Errorf("after %d failed lists it gives back %v and wants %v", deaf, ended, h.WantedAddresses())
		}
		h.kernel.deaf = deaf % 2
		if _, err := h.Claim(rule, shared); err != nil {
			t.Errorf("claim after %d failed lists: %v", deaf%2, err)
		}
		h.kernel.deaf = deaf
		h.renew()
		h.kernel.deaf = 0
		if !h.on() || h.lost > 0 {
			t.Errorf("%d failed lists take a held address off: on %v, lost %d", deaf, h.on(), h.lost)
		}
	}
}

// A lease is never reported as returned before that is on disk. Otherwise a restarted agent
// would use the lease again.
func TestLeaseReleaseIsPersistedBeforeItIsReported(t *testing.T) {
	h := newHost(t)
	h.claim(7)
	h.full = errors.New("no space left on device")
	h.RetainClaims(func(Owner) bool { return false })
	for range 3 {
		if list := h.ReleaseUnusedLeases(); len(list) > 0 {
			t.Fatalf("given back: %v", list)
		}
	}
	h.begin()
	if h.renew(); !h.on() {
		t.Error("another life does not go on with it")
	}
	h.full = nil
	h.RetainClaims(func(Owner) bool { return false })
	if list := h.ReleaseUnusedLeases(); len(list) != 1 || h.on() {
		t.Errorf("given back: %v, on %v", list, h.on())
	}
	h.begin()
	h.RequestLease(rule, shared)
	if h.Reconcile(); len(h.Leases()) > 0 {
		t.Error("it is used again")
	}
}

// A failed claim stops renewing its lease, so that other hosts can have it. If a later claim
// succeeds, the renewals must resume.
func TestRenewalsResumeAfterAFailedAddressClaim(t *testing.T) {
	h := newHost(t)
	h.RequestLease(rule, shared)
	h.Reconcile()
	h.grant(7)
	h.renew()
	h.full = errors.New("no space left on device")
	if _, err := h.Claim(rule, shared); err == nil || h.on() || len(h.Leases()) > 0 {
		t.Fatalf("claimed: %v, on %v, renews %v", err, h.on(), h.Leases())
	}
	h.full = nil
	for range cap(h.Changed()) {
		<-h.Changed()
	}
	if _, err := h.Claim(rule, shared); err != nil || len(h.Leases()) != 1 {
		t.Fatalf("%v, renews %v", err, h.Leases())
	}
	select {
	case <-h.Changed():
	default:
		t.Error("nobody is told that there is a lease to renew")
	}
}

// A host that shuts down returns the lease only after the address is gone, and wants no other.
func TestShutdownReleasesTheAddressLease(t *testing.T) {
	h := newHost(t)
	h.claim(7)
	if h.Halt(); len(h.ReleaseUnusedLeases()) > 0 || len(h.Leases()) != 1 {
		t.Fatalf("with the address on the interface: ended %v, renewed %v", h.ReleaseUnusedLeases(), h.Leases())
	}
	h.SetAssignments(h.slice)
	h.Reconcile()
	h.RequestLease(rule, shared)
	h.Reconcile()
	if h.on() || len(h.ReleaseUnusedLeases()) != 1 || len(h.Leases())+len(h.WantedAddresses()) > 0 {
		t.Errorf("on %t, ended %v, renewed %v, wants %v", h.on(), h.ReleaseUnusedLeases(), h.Leases(), h.WantedAddresses())
	}
}

func TestFloatingIPRemovedFromItsInterfaceIsReaddedWhileLeased(t *testing.T) {
	h := newHost(t)
	h.claim(7)
	end, own := h.now+10*s, vip.InterfaceAddress{Device: "eth0", Address: netip.MustParsePrefix("10.0.0.1/24")}
	expect := func(when string, on bool) {
		t.Helper()
		h.ScheduleInterfaceCheck()
		if h.Reconcile(); h.on() != on {
			t.Fatalf("%s: on the interface: %v", when, !on)
		}
	}
	h.now += 3 * s
	clear(h.kernel.has)
	expect("before the interface's own address", false)
	h.kernel.has[own] = 0
	expect("after it", true)
	if h.now = end; h.on() {
		t.Fatal("the address has outlasted its lease")
	}
	expect("after the lease", false)
	h.renew()
	h.RemoveAddressesUntilRenewed()
	expect("after a pause of the host", false)
}
