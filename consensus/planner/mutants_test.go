package planner

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of rollouts, and see it caught")

// seededBugs are defects in rollouts and in the shared disruption budget. Each replaces old,
// which occurs once in the file.
var seededBugs = []mutanttest.Bug{
	{
		Name: "healthy_for is ignored", File: "consensus/planner/copy_health.go",
		Old: "c.healthy = c.ready && c.obs.ReadyFor >= c.app.healthyFor", New: "c.healthy = c.ready",
	},
	{
		Name: "a starting copy counts as ready", File: "consensus/planner/copy_health.go", Old: "c.host.reporting && c.reportCurrent && c.obs.Ready &&",
		New: "c.host.reporting && c.reportCurrent && (c.obs.Ready || c.obs.State == topology.CopyStarting) &&",
	},
	{
		Name: "a copy that is not heard of counts as ready", File: "consensus/planner/copy_health.go",
		Old: "c.ready = c.host.reporting && c.reportCurrent", New: "c.ready = c.reportCurrent",
	},
	{
		Name: "an old version's proof is taken for the new one's", File: "consensus/planner/copy_health.go",
		Old: "c.reportCurrent = c.reported && c.obs.Generation == c.Generation", New: "c.reportCurrent = c.reported",
	},
	{
		Name: "old copies prove the canary", File: "consensus/planner/rollouts.go",
		Old: "\t\tcase c.Version != a.Version || c.isIgnoredByBudget():\n\t\tcase !c.healthy:", New: "\t\tcase c.isIgnoredByBudget():\n\t\tcase !c.healthy:",
	},
	{Name: "a failure is only noted", File: "consensus/planner/rollouts.go", Old: "case onFailure == intent.OnFailureForward:", New: "case true:"},
	{Name: "a failure is not seen", File: "consensus/planner/copy_health.go", Old: "return c.obs.Failed || !c.ready", New: "return !c.ready"},
	{Name: "no deadline", File: "consensus/planner/copy_health.go", Old: " || !c.ready && c.unreadyFor() >= c.app.deadline && !c.isSpared()", New: ""},
	{Name: "a migration has a deadline", File: "consensus/planner/copy_health.go", Old: "c.app.deadline && !c.isSpared()", New: "c.app.deadline"},
	{Name: "a migration that ends late flaps", File: "consensus/planner/copy_health.go", Old: "lapsed := c.obs", New: "lapsed := true || c.obs"},
	{
		Name: "shared volumes get no surge copy", File: "consensus/state/rollouts.go",
		Old: "(!a.KeepsData() || a.canShareVolumesWithSurge())", New: "!a.KeepsData()",
	},
	{Name: "stop-first gets a surge copy", File: "consensus/state/rollouts.go", Old: "a.Spec.Update.Order != intent.OrderStopFirst &&", New: ""},
	{
		Name: "a copy that died is well again", File: "consensus/planner/copy_health.go",
		Old: "return c.Version == c.app.Version && (c.isFailing() || c.failedAfterHealthy())", New: "return c.Version == c.app.Version && c.isFailing()",
	},
	{Name: "flapping is not seen", File: "consensus/planner/copy_health.go", Old: " || c.isFlapping()\n", New: "\n"},
	{
		Name: "hold goes back", File: "consensus/planner/rollouts.go",
		Old: "case a.NewVersionNotYetStable() && onFailure != intent.OnFailureHold:", New: "case a.NewVersionNotYetStable():",
	},
	{Name: "what is held goes on", File: "consensus/planner/view.go", Old: "halted: e.Rollout.Outcome == topology.OutcomeHeld,", New: ""},
	{
		Name: "one more than parallel gets the version", File: "consensus/planner/disruption_budget.go",
		Old: "\t\treturn a.canaryCount()\n\t}\n\treturn a.parallel", New: "\t\treturn a.canaryCount()\n\t}\n\treturn a.parallel + 1",
	},
	{
		Name: "one more than parallel is taken down", File: "consensus/planner/disruption_budget.go",
		Old: "return t.unhealthy-t.healthySurge < a.maxUnavailable()", New: "return t.unhealthy-t.healthySurge <= a.maxUnavailable()",
	},
	{
		Name: "surge copies do not count as exposed", File: "consensus/planner/disruption_budget.go",
		Old: "case !c.healthy && c.Version == a.Version && !c.isIgnoredByBudget():\n\t\t\tt.tryingNewVersion++", New: "case false:",
	},
	{Name: "a budget blocks a repair", File: "consensus/planner/rollouts_step.go", Old: "if !repairs && (", New: "if (repairs || true) && ("},
	{
		Name: "the broken copy waits for its turn", File: "consensus/planner/rollouts_step.go",
		Old: "{priorityBroken, priorityUnready, priorityReady}", New: "{priorityUnready, priorityBroken, priorityReady}",
	},
	{
		Name: "an update ignores min_ready", File: "consensus/planner/rollouts_step.go",
		Old: "p.view.minReadyRefusal(c); why != \"\"", New: "p.view.minReadyRefusal(); why != \"\"",
	},
	{Name: "a move ignores min_ready", File: "consensus/planner/move.go", Old: "p.draft.blockedByMinReady(c, \"waits to leave \"+c.Host) || ", New: ""},
	{Name: "a move of data ignores min_ready", File: "consensus/planner/volumes.go", Old: "p.draft.blockedByMinReady(c, \"waits to leave \"+c.Host) || ", New: ""},
	{Name: "min_ready holds a repair", File: "consensus/planner/min_ready.go", Old: "return c.ready && !c.done", New: "return !c.done"},
	{Name: "the selected copy stops with the others", File: "consensus/planner/roles.go", Old: "return c.roleRank > 0 &&", New: "return false &&"},
	{Name: "a withdrawal costs capacity", File: "consensus/planner/withdraw_traffic.go", Old: "healthy+soon-serving,", New: "healthy+soon-serving+1,"},
	{Name: "no canary", File: "consensus/planner/rollouts.go", Old: "case a.canaryCount() > 0:", New: "case false:"},
	{Name: "the canary is not waited for", File: "consensus/planner/rollouts.go", Old: "\t\tif a.canariesHealthy() {", New: "		if true {"},
	{
		Name: "a rollback goes through the canary", File: "consensus/planner/rollouts.go",
		Old: "a.Rollout.Back || a.Spec.Singleton || a.IsJob()", New: "a.Spec.Singleton || a.IsJob()",
	},
	{
		Name: "well new copies stop before the old are back", File: "consensus/planner/surge.go",
		Old: "\t\treturn c.host.reporting && !c.ready\n", New: "\t\treturn true\n",
	},
	{Name: "surge copies go when the change is done in part", File: "consensus/planner/surge.go", Old: "return t.unhealthy > t.healthySurge", New: "return false"},
	{
		Name: "the ledger does not know drains", File: "consensus/planner/move.go",
		Old: "t.leaving+a.countActiveReplacements() >= a.parallel || c.ready && !a.mayStopReadyCopy(t)", New: "t.leaving+a.countActiveReplacements() >= a.parallel",
	},
	{
		Name: "the ledger does not know changes of count", File: "consensus/planner/disruption_budget.go",
		Old: "t.unhealthy = max(0, a.want-len(a.copies)-a.unplaceable)", New: "_ = 0",
	},
	{
		Name: "new copies of a change of count get the version on trial", File: "consensus/planner/disruption_budget.go",
		Old: "return !a.halted && !a.isAwaitingBlueGreenCutover() && a.countDisruptions().tryingNewVersion < allowed", New: "return true",
	},
	{
		Name: "drained copies stop before others have taken over", File: "consensus/planner/move.go",
		Old: "if p.replacements.startForDrain(a, c, reason, t) {", New: "if false {",
	},
	{Name: "who takes over need not be well", File: "consensus/planner/replacement.go", Old: "if !c.healthy || c.host", New: "if c.host"},
	{
		Name: "the smoke check is left out", File: "consensus/planner/rollouts.go",
		Old: "if smoke && a.Rollout.Phase != topology.PhaseSmoke", New: "if false && smoke && a.Rollout.Phase != topology.PhaseSmoke",
	},
	{Name: "a failed smoke check passes", File: "consensus/planner/smoke.go", Old: "case c.obs.SmokeEnd == state.SmokeFailed:", New: "case false:"},
	{
		Name: "a smoke result of an earlier try counts", File: "consensus/planner/smoke.go",
		Old: "if !c.reported || c.obs.Smoke != r.SmokeID {", New: "if !c.reported || c.obs.Smoke == 0 {",
	},
	{
		Name: "the second set takes over unproved", File: "consensus/planner/rollouts.go",
		Old: "return proved >= least && (proved > 0 || a.want == 0)", New: "return true",
	},
	{Name: "what was taken from a host is forgotten", File: "consensus/planner/orphan.go", Old: "case h.mayStillRun(orphan):", New: "case false:"},
	{Name: "a lost host's copies begin all at once", File: "consensus/planner/placement_scheduler.go", Old: "if n.paced && h.starting", New: "if false && h.starting"},
	{
		Name: "a stage does not wait", File: "consensus/planner/reflexes.go",
		Old: "if left := bake - p.view.obs.Staged[st.Step]; left > 0 {", New: "if left := bake - p.view.obs.Staged[st.Step]; left > bake {",
	},
	{Name: "lost hosts prove a stage", File: "consensus/planner/reflexes.go", Old: "return !ok || !h.reporting", New: "return !ok || h == nil"},
	{Name: "trouble is not heard", File: "consensus/planner/reflexes.go", Old: "o.Rule == st.Rule && o.Begun == st.Begun && o.Trouble != \"\"", New: "false"},
	{
		Name: "an act is not held against its stage", File: "consensus/state/reflexes_stages.go",
		Old: "if why := ed.state.WhyRuleMayNotAct(ref, host); why != \"\" {", New: "if why := ed.state.WhyRuleMayNotAct(ref, host); false && why != \"\" {",
	},
	{
		Name: "what was taken back acts on", File: "consensus/state/reflexes_stages.go",
		Old: "case ReachAll:\n		return true", New: "case ReachAll, ReachTaken:\n		return true",
	},
	{
		Name: "a port is given away that may still be in use", File: "consensus/planner/orphan.go",
		Old: "if key != incoming && slices.Contains", New: "if false && slices.Contains",
	},
	{
		Name: "copies without a place are waited for", File: "consensus/planner/disruption_budget.go",
		Old: "c.isStoppedByUser() || c.noPlaceReason != \"\" ||", New: "c.isStoppedByUser() ||",
	},
	{
		Name: "hosts that are lost with a version do not count", File: "consensus/planner/placement_unschedulable.go",
		Old: "len(c.app.hostsLostDuringRollout) < 2 && !failed", New: "true || !failed",
	},
	{Name: "a drain stops what could move", File: "consensus/planner/drain.go", Old: "case why == \"\" || held ||", New: "case held ||"},
	{Name: "a copy leaves its data", File: "consensus/planner/volumes.go", Old: "return r.home == nil || r.home.IsOn(h.Host)", New: "return true"},
	{
		Name: "data is complete while its copy runs", File: "consensus/planner/volumes.go",
		Old: "case !c.isConfirmedStopped() && !(sourceLost && dataReady) || c.singletonCouldStillBeRunning():", New: "case c.singletonCouldStillBeRunning():",
	},
	{
		Name: "a copy does not wait for its data", File: "consensus/planner/volumes.go",
		Old: "dataReady := transfer.Empty || transfer.Final && progress.Done", New: "dataReady := transfer.Empty || transfer.Final",
	},
	{
		Name: "done when one copy is", File: "consensus/planner/rollouts.go", Old: "if t := a.countDisruptions(); " +
			"t.unhealthy > 0 || t.leaving > 0 || t.tryingNewVersion > 0 {", New: "if t := a.countDisruptions(); t.outdated > 0 {",
	},
}

func TestSeededBugsStillApplyAsPatchesToTheCurrentSource(t *testing.T) {
	mutanttest.Fit(t, "../..", seededBugs)
}

// Each bug is caught by the checks of random histories, or by a fixed history that is too rare
// at random (make mutants).
func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "../..", seededBugs,
		"TestSmokeResultOfAnEarlierAttemptIsIgnored",
		"TestRolloutFailsImmediatelyOnAFatalError",
		"TestRolloutRegressionSeeds",
		"TestSchedulingScenariosMatchTheirTranscripts",
		"TestMissingHostsDoNotBlockARollout",
		"TestRolloutFailsAfterTwoHostsDieWithTheNewVersion",
		"TestRolloutsKeepTheirInvariantsUnderRandomFaults",
		"TestRolloutsWithASharedVolumeKeepTheirInvariantsUnderFaults",
		"TestMigratingUpdatesUnderRandomFaults",
		"TestDisruptionBudgetDoesNotBlockARollback",
		"TestChangeBlockedByMinReadyIsExplainedAndResumes",
		"TestMinReadyDoesNotBlockTheRollbackOfAHungUpdate",
		"TestUpdateCausesOnlyOneRoleFailover",
		"TestMinReadyHoldsUnderRandomFaults",
		"TestDrainStartsReplacementsFirst",
		"TestRuleRolloutsUnderRandomFaults",
		"TestCopiesOfALostHostRestartAFewAtATime",
		"TestNoDataIsLostUnderRandomFaults",
		"TestInvariantsHoldUnderRandomFaults",
		"TestRandomFaultsWithRebalancing",
		"TestRapidDeleteAndRedeclare",
	)
}
