// Package addresses manages this host's floating IP addresses, which fail over between hosts. The ingress or a reflex rule
// asks for an address; that request is called a claim. The host may use the address only while it holds a lease from the
// leader. Package agent requests and renews those leases. The kernel removes an address shortly before its lease expires, so
// a hung or dead agent cannot keep it too long. Claims are saved before they take effect, so that a restarted agent can
// resume or undo them.
package addresses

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

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload/vip"
)

// pendingTTL is how long a request for an address stays valid. The requester refreshes it every second for as long as it
// needs the address.
const pendingTTL = 5 * time.Second

// Kernel manages the addresses of interfaces. vip.Kernel implements it.
type Kernel interface {
	List() ([]vip.Present, error)
	Put(device string, a netip.Prefix, life time.Duration) error
	Remove(device string, a netip.Prefix) error
	Announce(device string, addr netip.Addr) error
	// Busy reports whether a client's request to addr is waiting for its response.
	Busy(addr netip.Addr) bool
}

// Config configures a Keeper. All fields except Damaged, Frozen and Logger are required.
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
	// lease has been granted, the second when the address has been removed. Neither may block or call the Keeper.
	Leased, Lost func(Owner)
	Logger       *slog.Logger
}

// Owner identifies what uses or requests a floating address: a reflex rule, together with the host or copy for which the
// rule fired.
type Owner struct {
	Rule   string          `json:"rule"`
	Target reflexes.Target `json:"target"`
}

// Keeper manages the claimed addresses of a host. It is safe for concurrent use. Its methods that are documented not to
// block touch neither the kernel nor the disk.
type Keeper struct {
	cfg     Config
	log     *slog.Logger
	stepDue chan struct{} // signalled when Step should be called; capacity 1
	changed chan struct{} // signalled when the host's report may have changed; capacity 1

	recheck atomic.Bool // the addresses of the host have changed since the last Step

	work sync.Mutex // held while the kernel and the disk are updated; taken before state.mu

	state   *state
	network network
}

// New returns a Keeper that continues from the saved record.
func New(cfg Config) (*Keeper, error) {
	if cfg.Load == nil || cfg.Save == nil || cfg.Clock == nil || cfg.Kernel == nil || cfg.Device == nil || cfg.Leased == nil || cfg.Lost == nil {
		return nil, errors.New("configure addresses: Load, Save, Clock, Kernel, Device, Leased and Lost are required")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Keeper{
		cfg: cfg, log: cfg.Logger, stepDue: make(chan struct{}, 1), changed: make(chan struct{}, 1),
		network: network{kernel: cfg.Kernel, clock: cfg.Clock, log: cfg.Logger},
		state: &state{
			clock: cfg.Clock, write: cfg.Save,
			leases: map[netip.Addr]topology.HeldLease{}, expiry: map[netip.Addr]time.Duration{}, returnedTokens: map[netip.Addr]uint64{},
			pending: map[netip.Addr]map[Owner]*pendingClaim{}, held: map[netip.Addr]*heldAddress{},
		},
	}
	_, k.state.ingress.since = cfg.Clock()
	return k, k.state.load(cfg.Load, cfg.Damaged)
}

// Bell returns a channel that signals when Step should be called.
func (k *Keeper) Bell() <-chan struct{} { return k.stepDue }

// Changed signals that the results of Wants or Ended may have changed.
func (k *Keeper) Changed() <-chan struct{} { return k.changed }

func trySignal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Set applies new assignments from the leader: which floating addresses are leased to this host, which address the ingress
// uses, and whether the host is draining. It does not block.
func (k *Keeper) Set(assignments topology.HostAssignments) {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	k.state.ingress.setAddress(assignments.Ingress, now)
	next := map[netip.Addr]topology.HeldLease{}
	for _, l := range assignments.Leases {
		if a, err := netip.ParseAddr(l.App); err == nil && topology.IsAddress(l.App) {
			next[a] = l
		}
	}

	for a, l := range k.state.leases {
		if next[a].Token != l.Token {
			delete(k.state.expiry, a)
		}
	}

	k.state.leases, k.state.away = next, k.state.halted || assignments.Drain == topology.DrainDraining || assignments.Drain == topology.DrainDrained || assignments.Gone != nil
	trySignal(k.stepDue)
	trySignal(k.changed)
}

// Halt gives up every address for the rest of this agent's life, because the host shuts down or the
// agent is stopped. It does not block.
func (k *Keeper) Halt() {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	k.state.halted, k.state.away = true, true
	trySignal(k.stepDue)
	trySignal(k.changed)
}

// Recheck schedules a check that all held addresses are still on their interfaces. Missing ones are added again. Network
// managers often remove them when they reconfigure an interface. It does not block.
func (k *Keeper) Recheck() {
	if k.Any() {
		k.recheck.Store(true)
		trySignal(k.stepDue)
	}
}

// Want requests the lease of a floating address for a reflex rule or the ingress. The request expires unless it is repeated.
// It does not block.
func (k *Keeper) Want(o Owner, a netip.Prefix) {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	of := k.state.pending[a.Addr()]
	if of == nil {
		of = map[Owner]*pendingClaim{}
		k.state.pending[a.Addr()] = of
	}
	w := of[o]
	if w == nil || w.address != a {
		w = &pendingClaim{address: a, since: now}
		of[o] = w
		trySignal(k.stepDue)
	}
	w.at = now
}

// leaseRequestTimeout is how long a requested lease may take before it is reported as missing.
const leaseRequestTimeout = 3 * time.Second

// May reports whether this host holds the address's lease with enough time left to use it. If not, it also returns the
// likely reason, and whether the request is so recent that an answer may still come. It does not block.
func (k *Keeper) May(o Owner, addr netip.Addr) (leased, asking bool, why string) {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	w := k.state.pending[addr][o]
	asking = w == nil || now-w.since < leaseRequestTimeout
	_, good := k.state.usableLease(addr)
	switch {
	case k.state.away:
		return false, false, "this host is being emptied"
	case w != nil && w.blocked != "":
		return false, false, w.blocked
	case good && vip.Lifetime(k.state.expiry[addr]-now) > 0:
		return true, false, ""
	case good:
		return false, asking, "it has not been renewed"
	}
	return false, asking, "another host may have it: ganglion hosts -o wide"
}

// Wants lists the addresses that this host wants or has, for its report. It does not block.
func (k *Keeper) Wants() (list []string) {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	if k.state.away {
		return nil
	}
	for a := range k.state.pending {
		if k.state.held[a] == nil && k.state.isWanted(a, now) {
			list = append(list, a.String())
		}
	}
	for a := range k.state.held {
		list = append(list, a.String())
	}
	slices.Sort(list)
	return list
}

// Leases lists the leases that need renewal. It does not block.
func (k *Keeper) Leases() (list []topology.HeldLease) {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	for _, a := range slices.SortedFunc(maps.Keys(k.state.leases), netip.Addr.Compare) {
		l, ok := k.state.usableLease(a)
		h := k.state.held[a]
		if ok && (h != nil && h.Token == l.Token && !h.ending || h == nil && k.state.isWanted(a, now)) {
			list = append(list, l)
		}
	}
	return list
}

// Ended lists the leases that this host gives back, so that the leader may grant them to other hosts at once. It first
// records on disk that the host will never use them again.
func (k *Keeper) Ended() (list []topology.LeaseRef) {
	boot, now := k.cfg.Clock()
	if boot == "" {
		return nil
	}

	k.work.Lock()
	defer k.work.Unlock()
	k.state.mu.Lock()
	var returned []netip.Addr
	for a, l := range k.state.leases {
		_, good := k.state.usableLease(a)
		if k.state.held[a] != nil || good && k.state.isWanted(a, now) {
			continue
		}
		if good {
			k.state.returnedTokens[a] = l.Token
			returned = append(returned, a)
		}
		list = append(list, topology.LeaseRef{App: a.String(), Token: l.Token})
	}
	k.state.mu.Unlock()

	if len(returned) > 0 {
		if err := k.state.save(); err != nil {
			k.log.Warn("cannot save returned address leases; keeping them", "addresses", returned, "error", err)
			k.state.mu.Lock()
			for _, a := range returned {
				delete(k.state.returnedTokens, a) // the promise was not saved, so the lease may be used again
			}
			k.state.mu.Unlock()
			list = slices.DeleteFunc(list, func(r topology.LeaseRef) bool {
				return slices.ContainsFunc(returned, func(a netip.Addr) bool { return a.String() == r.App })
			})
		}
	}

	slices.SortFunc(list, func(a, b topology.LeaseRef) int { return int(a.Token) - int(b.Token) })
	return list
}

// Held is an address that this host has.
type Held struct {
	Address netip.Prefix
	Device  string
	Token   uint64
	On      bool // false while the address is off the interface; it returns if its lease is renewed
}

// String describes the address, its interface and its lease token.
func (h Held) String() string {
	s := fmt.Sprintf("%s on %s, token %d", h.Address, h.Device, h.Token)
	if !h.On {
		s += ", taken off until its lease is renewed"
	}
	return s
}

// Of lists the addresses of an owner. It does not block.
func (k *Keeper) Of(o Owner) (list []Held) {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	for _, h := range k.state.held {
		if slices.Contains(h.Owners, o) {
			list = append(list, Held{h.Address, h.Device, h.Token, h.on})
		}
	}
	slices.SortFunc(list, func(a, b Held) int { return a.Address.Addr().Compare(b.Address.Addr()) })
	return list
}

// Has reports whether this host has claimed an address, even if it is temporarily off the interface. It does not block.
func (k *Keeper) Has(a netip.Addr) bool { return k.state.has(a) }

// Any reports whether any address is held or wanted. It does not block.
func (k *Keeper) Any() bool {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	return len(k.state.held)+len(k.state.pending) > 0
}
