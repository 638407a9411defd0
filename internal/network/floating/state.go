package floating

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// claimState holds the host's leases, pending claims and addresses. It never touches the
// kernel. The Manager locks mu to read or change several fields at once.
type claimState struct {
	clock func() (boot string, up time.Duration)
	write func([]byte) error // writes the encoded savedState to disk

	mu             sync.Mutex
	evacuating     bool  // the host is draining, has left or shuts down
	shuttingDown   bool  // the host shuts down
	permissionErr  error // why the kernel forbids this agent to add addresses; nil until it does
	leases         map[netip.Addr]state.HeldLease
	expiry         map[netip.Addr]time.Duration // expiry of the current leases, on the boot clock
	returnedTokens map[netip.Addr]uint64        // for each address, the highest lease token that was given back
	pending        map[netip.Addr]map[Owner]*pendingClaim
	held           map[netip.Addr]*heldAddress
	ingress        ingressAddressState
}

// pendingClaim is a request for a floating address that is waiting for the leader to grant the lease.
type pendingClaim struct {
	address        netip.Prefix
	firstRequested time.Duration // when the address was first requested
	lastRequested  time.Duration // when the address was last requested; the claim expires pendingTTL later
	checked        bool          // checkPendingClaims has tested whether this host can have the address
	blocked        string        // why this host cannot have the address; empty if it can
}

// heldAddress is an address that this host has claimed, even if it is temporarily off the interface. Its exported fields are
// saved.
type heldAddress struct {
	Address netip.Prefix `json:"address"`
	Device  string       `json:"device"`
	Token   uint64       `json:"token"`
	Boot    string       `json:"boot"`
	Owners  []Owner      `json:"owners"`

	onInterface   bool          // whether the address is on the interface, as far as is known
	offSince      time.Duration // when the address was taken off or its state became unknown; 0 while it is known to be on
	addedAt       time.Duration // when it was put on the interface
	announced     int           // number of announcements sent since the address was put on the interface
	removalFailed bool          // removal failed: it is retried, and the lease is left to expire
	restoreErr    error         // error from putting the address back after it vanished from the interface
	drainingSince time.Duration // when the address began to wait for open requests before its removal; 0 if it stays
}

// usableLease returns the lease of an address, and whether this host may use it. The caller holds s.mu.
func (s *claimState) usableLease(addr netip.Addr) (state.HeldLease, bool) {
	boot, _ := s.clock()
	l, ok := s.leases[addr]
	return l, ok && boot != "" && l.Boot == boot && l.Token > s.returnedTokens[addr]
}

// isWanted reports whether there is an unexpired request for the address that this host is able to fulfil. The caller holds
// s.mu.
func (s *claimState) isWanted(addr netip.Addr, now time.Duration) bool {
	for _, claim := range s.pending[addr] {
		if claim.checked && claim.blocked == "" && now-claim.lastRequested < pendingTTL && !s.evacuating {
			return true
		}
	}
	return false
}

func (s *claimState) holdsAddress(a netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[a] != nil
}

// allHeld returns the held addresses, sorted.
func (s *claimState) allHeld() (list []*heldAddress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.held {
		list = append(list, h)
	}
	slices.SortFunc(list, func(a, b *heldAddress) int { return a.Address.Addr().Compare(b.Address.Addr()) })
	return list
}
