package reflexer

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use FreezeStateSource.
type Freeze = FreezeStateSource

// Deprecated: Use ApprovedAction.
type Order = ApprovedAction

// Deprecated: Use UnthrottleSystemdUnits.
func ReleaseUnits(ctx context.Context, dataDir, bootID string) error {
	return UnthrottleSystemdUnits(ctx, dataDir, bootID)
}

// Deprecated: Use HandleNewAssignments.
func (r *Runtime) Assigned(assignments topology.HostAssignments) { r.HandleNewAssignments(assignments) }

// Deprecated: Use RecentActionOnCopy.
func (r *Runtime) Cause(id workload.CopyID) (triggeringRules, eventID string) {
	return r.RecentActionOnCopy(id)
}

// Deprecated: Use HandleCopyEvent.
func (r *Runtime) CopyEvent(e copies.Event, eventID string) { r.HandleCopyEvent(e, eventID) }

// Deprecated: Use MuteRulesDuringDeploy.
func (r *Runtime) Deploying(assignments topology.HostAssignments) {
	r.MuteRulesDuringDeploy(assignments)
}

// Deprecated: Use HandleFreezeChange.
func (r *Runtime) FreezeChanged() { r.HandleFreezeChange() }

// Deprecated: Use RuleRolloutReports.
func (r *Runtime) Stages() []topology.StageObs { return r.RuleRolloutReports() }
