package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use EnoughHostsHealthy.
func Calm(hosts, unhealthy int) bool { return EnoughHostsHealthy(hosts, unhealthy) }

// Deprecated: Use DataEvacuationPlan.
type DataRemoval = DataEvacuationPlan

// Deprecated: Use LeftoverDataWarnings.
func EarlierData(s *topology.State, obs topology.Observations, decls intent.Intents) (warnings []string) {
	return LeftoverDataWarnings(s, obs, decls)
}

// Deprecated: Use WhyNoOtherHostFits.
func Elsewhere(s *topology.State, obs topology.Observations, key topology.CopyKey) string {
	return WhyNoOtherHostFits(s, obs, key)
}

// Deprecated: Use DetectMassFailureByGossip.
func Gate(s *topology.State, obs topology.Observations) (movesPaused, enoughHealthy bool) {
	return DetectMassFailureByGossip(s, obs)
}

// Deprecated: Use DetectMassFailureByCounts.
func HostGate(hosts, unhealthy int, wasPaused bool, healthyFor time.Duration) (movesPaused, enoughHealthy bool) {
	return DetectMassFailureByCounts(hosts, unhealthy, wasPaused, healthyFor)
}

// Deprecated: Use ListRetainedData.
func Kept(s *topology.State, obs topology.Observations) []topology.KeptData {
	return ListRetainedData(s, obs)
}

// Deprecated: Use WhyCopyCannotMoveTo.
func MoveTo(s *topology.State, obs topology.Observations, key topology.CopyKey, host string) string {
	return WhyCopyCannotMoveTo(s, obs, key, host)
}

// Deprecated: Use WhyMinReadyBlocksStop.
func Needed(s *topology.State, obs topology.Observations, key topology.CopyKey) string {
	return WhyMinReadyBlocksStop(s, obs, key)
}

// Deprecated: Use VolumesDetachedBySpec.
func PartedBy(a topology.App, newSpec intent.App) (list []topology.PartedVolume) {
	return VolumesDetachedBySpec(a, newSpec)
}

// Deprecated: Use VolumesDetachedByApply.
func PartedVolumes(s *topology.State, decls intent.Intents) (list []topology.PartedVolume) {
	return VolumesDetachedByApply(s, decls)
}

// Deprecated: Use IsHostUp.
func Present(o topology.HostObs) bool { return IsHostUp(o) }

// Deprecated: Use ResolveRecoveryRequest.
func Recovery(s *topology.State, obs topology.Observations, request topology.MoveCopy) (topology.MoveCopy, error) {
	return ResolveRecoveryRequest(s, obs, request)
}

// Deprecated: Use WhyRecoveryMustWait.
func RecoveryWaits(s *topology.State, obs topology.Observations, move topology.MoveCopy) string {
	return WhyRecoveryMustWait(s, obs, move)
}

// Deprecated: Use SimulationResult.
type Rehearsal = SimulationResult

// Deprecated: Use SimulateChanges.
func Rehearse(s *topology.State, obs topology.Observations, w topology.WhatIf) SimulationResult {
	return SimulateChanges(s, obs, w)
}

// Deprecated: Use PlanDataEvacuation.
func Removal(s *topology.State, obs topology.Observations, host string) (plan DataEvacuationPlan) {
	return PlanDataEvacuation(s, obs, host)
}

// Deprecated: Use LeaseTimestampTolerance.
func RenewedAtPrecision(state *topology.State, app string) time.Duration {
	return LeaseTimestampTolerance(state, app)
}

// Deprecated: Use PlanHostSettingsRollout.
func RollSettings(s *topology.State, obs topology.Observations, getVoters func() map[string]bool) (d SettingsDecision) {
	return PlanHostSettingsRollout(s, obs, getVoters)
}

// Deprecated: Use RuleRolloutWait.
type StageWait = RuleRolloutWait

// Deprecated: Use EstimateUpdateAvailability.
func StayReady(s *topology.State, obs topology.Observations, w topology.WhatIf) (estimates []topology.ReadyLeft) {
	return EstimateUpdateAvailability(s, obs, w)
}

// Deprecated: Use HostFitResult.
type Verdict = HostFitResult
