package reflexes

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of the engine, and see it caught")

// seededBugs are defects of the safeguards, of steps and of stored state. Old occurs once
// in the file and is replaced by New.
var seededBugs = []mutanttest.Bug{
	{
		Name: "a freeze holds nothing but restarts", File: "reflexes/safeguards.go",
		Old: "case frozen && (inputs.Hard || !step.restartsExitedCopy):", New: "case frozen && inputs.Hard:",
	},
	{
		Name: "a common cause is no reason for class A", File: "reflexes/safeguards.go",
		Old: "why != ReasonNone && !inputs.Needless {", New: "why != ReasonNone && step.op.class == ClassB {",
	},
	{Name: "the last ready copy is taken", File: "reflexes/safeguards.go", Old: "if inputs.Scarce {", New: "if inputs.Scarce && step.op.class == ClassB {"},
	{
		Name: "a host does not doubt itself", File: "reflexes/safeguards.go",
		Old: "case now < sg.guard.distrustPeersUntil && !inst.isExemptFromMeshHealthChecks():", New: "case false:",
	},
	{Name: "the gate is not looked at", File: "reflexes/safeguards.go", Old: "case inputs.GateShut && !inst.isExemptFromMeshHealthChecks():", New: "case false:"},
	{
		Name: "a mesh-wide action does not wait to hear from other hosts", File: "reflexes/safeguards.go",
		Old: "step.op.class == ClassB && !alone &&", New: "false && !alone &&",
	},
	{Name: "no leader is needed", File: "reflexes/safeguards.go", Old: "	return ReasonDeadMan\n", New: "	return ReasonNone\n"},
	{Name: "no token is needed", File: "reflexes/safeguards.go", Old: "\tcase inputs.Permitted:", New: "\tcase inputs.Permitted, inputs.NoToken:"},
	{
		Name: "the host has no limit", File: "reflexes/safeguards.go", Old: "if at := sg.hostActions.nextAllowedAt(hostLimit); at > now {",
		New: "if at := sg.hostActions.nextAllowedAt(hostLimit); at < 0 {",
	},
	{
		Name: "a rule has no limit", File: "reflexes/safeguards.go", Old: "if at := inst.shared.spent.nextAllowedAt(l); at > now {",
		New: "if at := inst.shared.spent.nextAllowedAt(l); at < 0 {",
	},
	{Name: "a local repair needs a leader", File: "reflexes/safeguards.go", Old: "case inputs.Repair:", New: "case inputs.Repair && inputs.Permitted:"},
	{Name: "two hosts take turns", File: "reflexes/turns.go", Old: "MinHostsForTurns = 3", New: "MinHostsForTurns = 2"},
	{Name: "all follow the first host at once", File: "reflexes/turns.go", Old: "ahead >= maxHostsActingAtOnce(helped)", New: "ahead >= 1 && helped == 0"},
	{Name: "batches do not grow", File: "reflexes/turns.go", Old: "return min(1+succeededHosts, MaxBatch)", New: "return 1"},
	{Name: "a host that has gone silent is no failure", File: "reflexes/turns.go", Old: " || other.Phase == PhaseLost\n", New: "\n"},
	{
		Name: "a host that is cut off by its action goes unnoticed", File: "reflexes/turns.go",
		Old: "free := trying < maxHostsActingAtOnce(helped)", New: "free := trying < 0",
	},
	{Name: "a host that is cut off blames the others", File: "reflexes/turns.go", Old: "!inputs.CutOff && (acted", New: "(acted"},
	{Name: "skipped steps are a failed trial", File: "reflexes/snapshot.go", Old: "&& e.hasActed(inst)", New: "&& inst.lastAction != unset"},
	{Name: "a new agent does not listen for turns", File: "reflexes/turns.go", Old: "case inst.resumed && inputs.JustStarted:", New: "case false:"},
	{Name: "a host that has not acted retries first", File: "reflexes/turns.go", Old: "return PhaseRetrying", New: "return PhaseWaiting"},
	{
		Name: "a muted host keeps the others stopped", File: "reflexes/turns.go",
		Old: "inst.onTrial && muted != ReasonMuted", New: "inst.onTrial && muted != ReasonGone",
	},
	{Name: "a trial never ends", File: "reflexes/turns.go", Old: "\treturn m.isStable(now, inst)\n", New: "\treturn false\n"},
	{Name: "a host with nothing to act on acts", File: "reflexes/permit.go", Old: "inputs.Absent && len(step.Tell) == 0", New: "false"},
	{Name: "a long block is no trouble", File: "reflexes/troubles.go", Old: " || now-inst.blockedSince >= blockedTroubleAfter", New: ""},
	{Name: "an emit counts before it is reached", File: "reflexes/troubles.go", Old: "return inst.rule.Rungs[:inst.step+1]", New: "return inst.rule.Rungs"},
	{Name: "a mute of an app is none of its copies", File: "reflexes/mute.go", Old: "consider(\"\", Target{ScopeApp, x.app()})", New: ""},
	{
		Name: "a deploy of a copy does not hold what restarts its app", File: "reflexes/mute.go",
		Old: "if k.target.Scope == ScopeCopy && k.target.app() == x.Name {", New: "if false {",
	},
	{Name: "a rule answers itself", File: "reflexes/record.go", Old: "if rule == inst.rule.Name {", New: "if rule == \"\" {"},
	{Name: "rules answer each other for ever", File: "reflexes/record.go", Old: "if causeChainDepth(chain) >= maxChainDepth {", New: "if false {"},
	{Name: "the back-off does not grow", File: "reflexes/backoff.go", Old: "t.streak++", New: "t.streak = 1"},
	{Name: "restarts by the supervisor are not known", File: "reflexes/backoff.go", Old: "if t.streak == 0 || t.restartedAt == unset {", New: "if true {"},
	{
		Name: "an app is acted on beside its copies", File: "reflexes/backoff.go",
		Old: "return tt.checkCopiesBusyOrInBackoff(now, inst, ts.target.Name)", New: "return ReasonNone, 0",
	},
	{
		Name: "a copy is acted on beside its app", File: "reflexes/backoff.go",
		Old: "return tt.checkBusyOrInBackoff(now, inst, appState)", New: "return ReasonNone, 0",
	},
	{Name: "a good sample ends the ladder", File: "reflexes/machine.go", Old: "\t\tinst.resetSteps()\n\t}\n}", New: "\t}\n\tinst.resetSteps()\n}"},
	{Name: "a good sample ends being off", File: "reflexes/machine.go", Old: " && (inst.state != StateOff || m.isStable(now, inst))", New: ""},
	{Name: "off for ever", File: "reflexes/machine.go", Old: "		return // until no edge has come for long enough\n", New: ""},
	{
		Name: "time in which the host stood still counts", File: "reflexes/machine.go",
		Old: "if now-inst.evaluatedAt > evaluateInterval+pauseThreshold {", New: "if false {",
	},
	{
		Name: "what was well all along is not known to be", File: "reflexes/backoff.go",
		Old: "ts.healthySince = max(c.observedAt, 0)", New: "ts.healthySince = unset",
	},
	{
		Name: "what is gone is kept", File: "reflexes/targets.go",
		Old: "\te.forgetTarget(t)\n}\n\n// forgetTargetsWithoutValues", New: "}\n\n// forgetTargetsWithoutValues",
	},
	{Name: "what was spent is forgotten with the agent", File: "reflexes/snapshot.go", Old: "s.spent.restore(old.Spent, l, now)", New: ""},
}

func TestSeededBugsStillApplyAsPatchesToTheCurrentSource(t *testing.T) {
	mutanttest.Fit(t, "..", seededBugs)
}

// Each bug is caught by a transcript test or by the test of its safeguard (make mutants).
func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "..", seededBugs,
		"TestRuleReplaysMatchTheirTranscripts", "TestEachBundledRuleHandlesASimulatedFault", "TestSafeguardsBlockLocalAndMeshWideActions",
		"TestMutingRulesAppliesToTheNamedRuleOrAppAndExpires", "TestHostLimitsActionsOfAllRules", "TestAppAndCopyActionsExcludeEachOther",
		"TestDisabledRuleResumesAfterAQuietPeriod", "TestHostSuspendDoesNotCountTowardAConditionsDuration", "TestRuleBacksOffAfterRestartsThatItDidNotCause",
		"TestRemovedTargetsAreForgotten",
		"TestRuleChainsAreLimitedAcrossHosts", "TestRuleRateLimitAndFreezeSurviveAgentRestarts",
		"TestLocalRepairNeedsNoLeaderButRespectsAFreeze", "TestOnlyRuleStatesThatNeedAttentionAreReportedAsProblems",
		"TestRepairRuleThatHoldsOnOnlyTwoHostsActsOnBothWithoutWaiting", "TestRepairSpreadsOverHostsInGrowingBatches", "TestHostsWaitingOnAnotherHostsFailedRepairResumeOnceItClears",
		"TestHostCutOffWhileAwaitingItsTurnRunsTheRepairAnyway", "TestRestartedAgentWithNothingToRepairDoesNotBlockOtherHosts",
		"TestOnlyOneHostRetriesARepairThatSeveralRanAtOnce", "TestHarmfulRuleStopsAfterTheFirstHost", "TestRuleWhoseActionHelpsEventuallyActsOnEveryAffectedHost",
	)
}
