package addresses

import (
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use ClaimedAddress.
type Held = ClaimedAddress

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use HoldsOrWantsAddresses.
func (m *Manager) Any() bool { return m.HoldsOrWantsAddresses() }

// Deprecated: Use ReconcileNeeded.
func (m *Manager) Bell() <-chan struct{} { return m.ReconcileNeeded() }

// Deprecated: Use ReleaseUnusedLeases.
func (m *Manager) Ended() (list []topology.LeaseRef) { return m.ReleaseUnusedLeases() }

// Deprecated: Use RemoveAddressesUntilRenewed.
func (m *Manager) Fence() { m.RemoveAddressesUntilRenewed() }

// Deprecated: Use IngressAddressProblem.
func (m *Manager) IngressObstacle() (reason string, alreadyAssigned bool) {
	return m.IngressAddressProblem()
}

// Deprecated: Use SetIngressReady.
func (m *Manager) IngressReady(ready bool) { m.SetIngressReady(ready) }

// Deprecated: Use LeaseStatus.
func (m *Manager) May(o Owner, addr netip.Addr) (leased, requestPending bool, reason string) {
	return m.LeaseStatus(o, addr)
}

// Deprecated: Use AddressesOwnedBy.
func (m *Manager) Of(o Owner) (list []ClaimedAddress) { return m.AddressesOwnedBy(o) }

// Deprecated: Use ScheduleInterfaceCheck.
func (m *Manager) Recheck() { m.ScheduleInterfaceCheck() }

// Deprecated: Use RetainClaims.
func (m *Manager) Retain(keep func(Owner) bool) { m.RetainClaims(keep) }

// Deprecated: Use SetAssignments.
func (m *Manager) Set(assignments topology.HostAssignments) { m.SetAssignments(assignments) }

// Deprecated: Use Reconcile.
func (m *Manager) Step() time.Duration { return m.Reconcile() }

// Deprecated: Use RequestLease.
func (m *Manager) Want(requester Owner, address netip.Prefix) { m.RequestLease(requester, address) }

// Deprecated: Use WantedAddresses.
func (m *Manager) Wants() (list []string) { return m.WantedAddresses() }
