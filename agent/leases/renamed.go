package leases

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use RenewalTracker.
type Book = RenewalTracker

// Deprecated: Use RenewInMemory.
func (t *RenewalTracker) Extend(l topology.Lease, termStartIndex uint64, logEvery, now time.Duration) bool {
	return t.RenewInMemory(l, termStartIndex, logEvery, now)
}

// Deprecated: Use ObserveAges.
func (t *RenewalTracker) Look(leases []topology.Lease, now time.Duration) map[string]topology.LeaseObs {
	return t.ObserveAges(leases, now)
}

// Deprecated: Use BeginTerm.
func (t *RenewalTracker) TakeOffice() { t.BeginTerm() }

// Deprecated: Use RecordFailedRenewal.
func (h *Holder) Missed(attempt RenewalAttempt, refs []topology.LeaseRef) {
	h.RecordFailedRenewal(attempt, refs)
}

// Deprecated: Use PlanRenewals.
func (h *Holder) Tick(now time.Duration, held []topology.HeldLease) RenewalPlan {
	return h.PlanRenewals(now, held)
}

// Deprecated: Use BudgetTokenTracker.
type LoanBook = BudgetTokenTracker

// Deprecated: Use ExpiredGrants.
func (b *BudgetTokenTracker) Look(grants []topology.ActionBudgetGrant, now time.Duration) (expiredIDs []uint64) {
	return b.ExpiredGrants(grants, now)
}

// Deprecated: Use BeginTerm.
func (b *BudgetTokenTracker) TakeOffice() { b.BeginTerm() }

// Deprecated: Use RenewalAttempt.
type Sent = RenewalAttempt

// Deprecated: Use RenewalPlan.
type Tick = RenewalPlan
