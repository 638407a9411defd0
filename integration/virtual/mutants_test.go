package virtual

import (
	"flag"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of what reflexes do, and see it caught")

// seededBugs are defects in the last checks before a reflex action. Each replaces Old, which
// occurs once in the file.
var seededBugs = []mutanttest.Bug{
	{Name: "freeze checked at enqueue", File: "agent/internal/reflexer/action_copies.go", Old: "return checkNotFrozen(c.freeze, id.App, o.Revives)", New: "return nil"},
	{Name: "nobody is listened for", File: "agent/internal/reflexer/disruption.go", Old: "now.Sub(w.firstRequestedAt) < budgetListen", New: "false"},
	{
		Name: "all come first", File: "agent/internal/reflexer/disruption.go",
		Old: "return down+before >= limit, mustWait", New: "return down >= limit && before >= 0, mustWait",
	},
	{Name: "copies that are down elsewhere do not count", File: "agent/internal/reflexer/disruption.go", Old: "		down += there\n", New: "		_ = there\n"},
	{
		Name: "copies that are not ready do not come first", File: "agent/internal/reflexer/action_copies.go",
		Old: "		case ready[a]:\n			return 1\n", New: "		case ready[b]:\n			return 1\n",
	},
}

// dataBugs are defects in the transfer of a copy's data.
var dataBugs = []mutanttest.Bug{
	{Name: "complete before the copy has stopped", File: "internal/data/volumes/pull.go", Old: "\tcase instruction.Final && !neverHadData:\n", New: "	case !neverHadData:\n"},
	{
		Name: "the older directory is used", File: "internal/data/volumes/prepare.go",
		Old: "\tcase transferComplete:\n\t\treturn stepInstall\n", New: "\tcase transferComplete:\n\t\treturn stepAdopt\n",
	},
}

// leaderBugs are defects in the failure gate and in schedules.
var leaderBugs = []mutanttest.Bug{
	{Name: "a shut gate holds no copy", File: "consensus/planner/failure_gate.go", Old: "return g.shut || g.mayShut }", New: "return g.mayShut }"},
	{Name: "one host shuts the gate", File: "consensus/planner/failure_gate.go", Old: "unhealthy*10 > max(10, hosts*3)", New: "unhealthy > 0"},
	{Name: "runs overlap", File: "consensus/planner/jobs.go", Old: `	return "the one before it still runs on " + c.Host`, New: `	return ""`},
}

func TestSeededBugsStillApplyAsPatchesToTheCurrentSource(t *testing.T) {
	mutanttest.Fit(t, "../..", slices.Concat(seededBugs, dataBugs, leaderBugs))
}

func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "../..", seededBugs,
		"TestFreezeInterruptsARunningAction",
		"TestRuleThatRestartsAnAppSparesItsLastReadyCopy",
		"TestRuleRestartsRespectTheDisruptionBudget",
		"TestRestartsOnOneHostRespectTheDisruptionBudget",
		"TestRulesTakeNoCopyDownWhileARolloutHasOneDown",
	)
	mutanttest.Caught(t, "../..", dataBugs, "TestDataMovesWithItsCopy", "TestDataMoveSurvivesHostFaults")
	mutanttest.Caught(t, "../..", leaderBugs, "TestNoCopyMovesWhileTooManyHostsLookDead",
		"TestCopiesOfACutOffLeaderAreReplaced", "TestScheduledJobRunsAtMostOncePerDueTimeAcrossALeaderChange", "TestRuleActionsStayWithinTheActionBudgetUnderFaults")
}
