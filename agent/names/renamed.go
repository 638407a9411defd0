package names

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use StopDelayCredit.
type Credit = StopDelayCredit

// Deprecated: Use ChangesFor.
func (j *Journal) Answer(req ChangesRequest) Update { return j.ChangesFor(req) }

// Deprecated: Use IndexReadyCopies.
func NewReported(addr netip.Addr, ready []Ready) Reported { return IndexReadyCopies(addr, ready) }

// Deprecated: Use LocalHostState.
type Observer = LocalHostState

// Deprecated: Use KeepsConnectionTo.
func (p Port) Keeps(backend netip.AddrPort) bool { return p.KeepsConnectionTo(backend) }

// Deprecated: Use JoinedNetworks.
func (r Reach) Joined() []NetworkID { return r.JoinedNetworks() }

// Deprecated: Use ChangesRequest.
type Read = ChangesRequest

// Deprecated: Use IsPerCopyAddress.
func (s Service) IsPeer() bool { return s.IsPerCopyAddress() }

// Deprecated: Use DropStaleRoleClaims.
func (t Table) DropSilent(stoppedReporting func(host string) bool) (multipleClaims bool) {
	return t.DropStaleRoleClaims(stoppedReporting)
}

// Deprecated: Use HasPerCopyAddress.
func (t Table) IsPeer(key topology.CopyKey) bool { return t.HasPerCopyAddress(key) }

// Deprecated: Use IsAppAvailable.
func (t Table) Up(app string, local LocalHostState, tableIsCurrent bool) bool {
	return t.IsAppAvailable(app, local, tableIsCurrent)
}

// Deprecated: Use TakeOutOfRotation.
func (t Table) Withdraw(w CopiesOutOfRotation) { t.TakeOutOfRotation(w) }

// Deprecated: Use MonitoredRollout.
type Trial = MonitoredRollout

// Deprecated: Use CopiesOutOfRotation.
type Withdrawals = CopiesOutOfRotation
