// Package floating manages this host's floating IP addresses, which fail over between hosts. The ingress or a reflex rule
// asks for an address; that request is called a claim. The host may use the address only while it holds a lease from the
// leader. Package agent requests and renews those leases. The kernel removes an address shortly before its lease expires, so
// a hung or dead agent cannot keep it too long. Claims are saved before they take effect, so that a restarted agent can
// resume or undo them.
package floating

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// pendingTTL is how long a request for an address stays valid. The requester refreshes it every second for as long as it
// needs the address.
const pendingTTL = 5 * time.Second

// Kernel manages the addresses of interfaces. vip.AddressManager implements it.
type Kernel interface {
	// List returns the addresses of all interfaces. The primary address of a subnet precedes the others.
	List() ([]vip.InterfaceAddress, error)
	Put(device string, a netip.Prefix, life time.Duration) error
	Remove(device string, a netip.Prefix) error
	Announce(device string, addr netip.Addr) error
	// Busy reports whether a client's request to addr is waiting for its response.
	Busy(addr netip.Addr) bool
}

// Config configures a Manager. All fields except Damaged, Frozen and Logger are required.
type Config struct {
	// Load returns the record that Save stored last, or nothing. The record must survive a
	// restart of the agent, but need not survive a reboot.
	Load func() ([]byte, error)
	Save func([]byte) error
	// Damaged is called if the data from Load cannot be decoded, so that the corrupt file can be set aside. Without this
	// callback, the next Save overwrites the file.
	Damaged func(error) error
	// Clock returns the ID of this boot and the uptime.
	Clock  func() (boot string, up time.Duration)
	Kernel Kernel
	// Device returns the interface on which this host may have an address.
	Device func(netip.Addr) (string, error)
	// Frozen reports whether an operator has paused automatic actions for the mesh. The ingress's address does not fail over
	// during that time. Other addresses belong to reflex rules, which check for the pause themselves.
	Frozen func() bool
	// Leased and Lost are callbacks that notify the rule that asked for an address. The first is called when the address's
	// lease has been granted, the second when the address has been removed. Neither may block or call the Manager.
	Leased, Lost func(Owner)
	Logger       *slog.Logger
}

// Owner identifies what uses or requests a floating address: a reflex rule, together with the host or copy for which the
// rule fired.
type Owner struct {
	Rule   string          `json:"rule"`
	Target reflexes.Target `json:"target"`
}

// Manager manages the claimed addresses of a host. It is safe for concurrent use. Its methods that are documented not to
// block touch neither the kernel nor the disk.
type Manager struct {
	cfg          Config
	log          *slog.Logger
	reconcileDue chan struct{} // signalled when Reconcile should be called; capacity 1
	changed      chan struct{} // signalled when the host's report may have changed; capacity 1

	recheck atomic.Bool // the addresses of the host have changed since the last Reconcile

	ioMu sync.Mutex // held while the kernel and the disk are updated; taken before state.mu

	state   *claimState
	network network
}

// New returns a Manager that continues from the saved record.
func New(cfg Config) (*Manager, error) {
	if cfg.Load == nil || cfg.Save == nil || cfg.Clock == nil || cfg.Kernel == nil || cfg.Device == nil || cfg.Leased == nil || cfg.Lost == nil {
		return nil, errors.New("configure addresses: Load, Save, Clock, Kernel, Device, Leased and Lost are required")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Manager{
		cfg: cfg, log: cfg.Logger, reconcileDue: make(chan struct{}, 1), changed: make(chan struct{}, 1),
		network: network{kernel: cfg.Kernel, clock: cfg.Clock, log: cfg.Logger},
		state: &claimState{
			clock: cfg.Clock, write: cfg.Save,
			leases: map[netip.Addr]state.HeldLease{}, expiry: map[netip.Addr]time.Duration{}, returnedTokens: map[netip.Addr]uint64{},
			pending: map[netip.Addr]map[Owner]*pendingClaim{}, held: map[netip.Addr]*heldAddress{},
		},
	}
	_, k.state.ingress.readyChangedAt = cfg.Clock()
	return k, k.state.load(cfg.Load, cfg.Damaged)
}

// ReconcileNeeded returns a channel that signals when Reconcile should be called.
func (m *Manager) ReconcileNeeded() <-chan struct{} { return m.reconcileDue }

// Changed signals that the results of WantedAddresses or Ended may have changed.
func (m *Manager) Changed() <-chan struct{} { return m.changed }

func trySignal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// SetAssignments applies new assignments from the leader: which floating addresses are leased to this host, which address the ingress
// uses, and whether the host is draining. It does not block.
func (m *Manager) SetAssignments(assignments state.HostAssignments) {
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	m.state.ingress.setAddress(assignments.Ingress, now)
	next := map[netip.Addr]state.HeldLease{}
	for _, l := range assignments.Leases {
		if a, err := netip.ParseAddr(l.App); err == nil && state.IsAddress(l.App) {
			next[a] = l
		}
	}

	for a, l := range m.state.leases {
		if next[a].Token != l.Token {
			delete(m.state.expiry, a)
		}
	}

	m.state.leases, m.state.evacuating = next, m.state.shuttingDown || assignments.Drain == topology.DrainDraining || assignments.Drain == topology.DrainDrained || assignments.Gone != nil
	trySignal(m.reconcileDue)
	trySignal(m.changed)
}

// Halt gives up every address for the rest of this agent's life, because the host shuts down or the
// agent is stopped. It does not block.
func (m *Manager) Halt() {
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	m.state.shuttingDown, m.state.evacuating = true, true
	trySignal(m.reconcileDue)
	trySignal(m.changed)
}

// ScheduleInterfaceCheck schedules a check that all held addresses are still on their interfaces. Missing ones are added again. Network
// managers often remove them when they reconfigure an interface. It does not block.
func (m *Manager) ScheduleInterfaceCheck() {
	if m.HoldsOrWantsAddresses() {
		m.recheck.Store(true)
		trySignal(m.reconcileDue)
	}
}

// RequestLease requests the lease of a floating address for a reflex rule or the ingress. The request expires unless it is repeated.
// It does not block.
func (m *Manager) RequestLease(requester Owner, address netip.Prefix) {
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	byOwner := m.state.pending[address.Addr()]
	if byOwner == nil {
		byOwner = map[Owner]*pendingClaim{}
		m.state.pending[address.Addr()] = byOwner
	}
	claim := byOwner[requester]
	if claim == nil || claim.address != address {
		claim = &pendingClaim{address: address, firstRequested: now}
		byOwner[requester] = claim
		trySignal(m.reconcileDue)
	}
	claim.lastRequested = now
}

// leaseRequestTimeout is how long a requested lease may take before it is reported as missing.
const leaseRequestTimeout = 3 * time.Second

// LeaseStatus reports whether this host holds the address's lease with enough time left to use it. If not, it also returns the
// likely reason, and whether the request is so recent that an answer may still come. It does not block.
func (m *Manager) LeaseStatus(o Owner, addr netip.Addr) (leased, requestPending bool, reason string) {
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	claim := m.state.pending[addr][o]
	requestPending = claim == nil || now-claim.firstRequested < leaseRequestTimeout
	_, usable := m.state.usableLease(addr)
	switch {
	case m.state.evacuating:
		return false, false, "this host is being emptied"
	case claim != nil && claim.blocked != "":
		return false, false, claim.blocked
	case usable && vip.SafeAddressLifetime(m.state.expiry[addr]-now) > 0:
		return true, false, ""
	case usable:
		return false, requestPending, "it has not been renewed"
	}
	return false, requestPending, "another host may have it: ganglion hosts -o wide"
}

// WantedAddresses lists the addresses that this host wants or has, for its report. It does not block.
func (m *Manager) WantedAddresses() (list []string) {
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	if m.state.evacuating {
		return nil
	}
	for a := range m.state.pending {
		if m.state.held[a] == nil && m.state.isWanted(a, now) {
			list = append(list, a.String())
		}
	}
	for a := range m.state.held {
		list = append(list, a.String())
	}
	slices.Sort(list)
	return list
}

// Leases lists the leases that need renewal. It does not block.
func (m *Manager) Leases() (list []state.HeldLease) {
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	for _, a := range slices.SortedFunc(maps.Keys(m.state.leases), netip.Addr.Compare) {
		l, ok := m.state.usableLease(a)
		h := m.state.held[a]
		if ok && (h != nil && h.Token == l.Token && !h.removalFailed || h == nil && m.state.isWanted(a, now)) {
			list = append(list, l)
		}
	}
	return list
}

// ReleaseUnusedLeases lists the leases that this host gives back, so that the leader may grant them to other hosts at once. It first
// records on disk that the host will never use them again.
func (m *Manager) ReleaseUnusedLeases() (list []state.LeaseRef) {
	boot, now := m.cfg.Clock()
	if boot == "" {
		return nil
	}

	m.ioMu.Lock()
	defer m.ioMu.Unlock()
	m.state.mu.Lock()
	var returned []netip.Addr
	for a, l := range m.state.leases {
		_, usable := m.state.usableLease(a)
		if m.state.held[a] != nil || usable && m.state.isWanted(a, now) {
			continue
		}
		if usable {
			m.state.returnedTokens[a] = l.Token
			returned = append(returned, a)
		}
		list = append(list, state.LeaseRef{App: a.String(), Token: l.Token})
	}
	m.state.mu.Unlock()

	if len(returned) > 0 {
		if err := m.state.save(); err != nil {
			m.log.Warn("cannot save returned address leases; keeping them", "addresses", returned, "error", err)
			m.state.mu.Lock()
			for _, a := range returned {
				delete(m.state.returnedTokens, a) // the promise was not saved, so the lease may be used again
			}
			m.state.mu.Unlock()
			list = slices.DeleteFunc(list, func(r state.LeaseRef) bool {
				return slices.ContainsFunc(returned, func(a netip.Addr) bool { return a.String() == r.App })
			})
		}
	}

	slices.SortFunc(list, func(a, b state.LeaseRef) int { return int(a.Token) - int(b.Token) })
	return list
}

// ClaimedAddress is an address that this host has.
type ClaimedAddress struct {
	Address netip.Prefix
	Device  string
	Token   uint64
	On      bool // false while the address is off the interface; it returns if its lease is renewed
}

// String describes the address, its interface and its lease token.
func (a ClaimedAddress) String() string {
	s := fmt.Sprintf("%s on %s, token %d", a.Address, a.Device, a.Token)
	if !a.On {
		s += ", taken off until its lease is renewed"
	}
	return s
}

// AddressesOwnedBy lists the addresses of an owner. It does not block.
func (m *Manager) AddressesOwnedBy(o Owner) (list []ClaimedAddress) {
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	for _, h := range m.state.held {
		if slices.Contains(h.Owners, o) {
			list = append(list, ClaimedAddress{h.Address, h.Device, h.Token, h.onInterface})
		}
	}
	slices.SortFunc(list, func(a, b ClaimedAddress) int { return a.Address.Addr().Compare(b.Address.Addr()) })
	return list
}

// Has reports whether this host has claimed an address, even if it is temporarily off the interface. It does not block.
func (m *Manager) Has(a netip.Addr) bool { return m.state.holdsAddress(a) }

// HoldsOrWantsAddresses reports whether any address is held or wanted. It does not block.
func (m *Manager) HoldsOrWantsAddresses() bool {
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	return len(m.state.held)+len(m.state.pending) > 0
}
