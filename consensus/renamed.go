package consensus

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use HasServerData.
func Exists(dir string) (bool, error) { return HasServerData(dir) }

// Deprecated: Use HasFreeSpace.
func HasRoom(dir string) bool { return HasFreeSpace(dir) }

// Deprecated: Use RequireFeatureLevel.
func (n *Node) CheckLevel(ctx context.Context, cmd topology.Command) error {
	return n.RequireFeatureLevel(ctx, cmd)
}

// Deprecated: Use ConfirmLeadership.
func (n *Node) Confirm(ctx context.Context, term uint64) error { return n.ConfirmLeadership(ctx, term) }

// Deprecated: Use BootstrapState.
func (n *Node) Founded() *topology.State { return n.BootstrapState() }

// Deprecated: Use LogDivergesFrom.
func (n *Node) Lacks(other LogFingerprint) bool { return n.LogDivergesFrom(other) }

// Deprecated: Use ReplayLog.
func (n *Node) Logged() (*topology.State, error) { return n.ReplayLog() }

// Deprecated: Use ReadBarrier.
func (n *Node) Settle(ctx context.Context) error { return n.ReadBarrier(ctx) }

// Deprecated: Use RescaleTimeouts.
func (n *Node) Slowed() { n.RescaleTimeouts() }

// Deprecated: Use LogFingerprint.
func (n *Node) Tail() LogFingerprint { return n.LogFingerprint() }

// Deprecated: Use ReconcileVoters.
func (n *Node) Tend(ctx context.Context, candidates []Candidate) (VoterPlan, error) {
	return n.ReconcileVoters(ctx, candidates)
}

// Deprecated: Use UsableFeatureLevel.
func (n *Node) UsableLevel(ctx context.Context) uint { return n.UsableFeatureLevel(ctx) }

// Deprecated: Use LastLeaderContact.
func (n *Node) Vacant() time.Time { return n.LastLeaderContact() }

// Deprecated: Use TrackDiskOperation.
func (n *Node) Working() (done func()) { return n.TrackDiskOperation() }

// Deprecated: Use HasOtherVoters.
func (st Status) OtherVoters() bool { return st.HasOtherVoters() }

// Deprecated: Use MembershipStep.
type Step = MembershipStep

// Deprecated: Use LogFingerprint.
type Tail = LogFingerprint
