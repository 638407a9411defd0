package leases

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of the action budget, and see it caught")

// seededBugs are defects of the action budget (S7), between the log and the host that spends it.
// Each replaces Old, which occurs once in the file.
var seededBugs = []mutanttest.Bug{
	{Name: "budget not escrowed", File: "consensus/state/reflexes_budget.go", Old: "left.tokensInUse()+c.Tokens > total", New: "c.Tokens > total"},
	{
		Name: "a permit counts from when it is given", File: "internal/mesh/leases/budget_tokens.go",
		Old: "addClockDriftMargin(state.BudgetWindow + grant.Time*10/9)", New: "state.BudgetWindow",
	},
}

func TestSeededBugsStillApplyAsPatchesToTheCurrentSource(t *testing.T) {
	mutanttest.Fit(t, "../../..", seededBugs)
}

// The bugs show that the test covers the real budget and not only a model (make mutants).
func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "../../..", seededBugs, "TestActionBudgetAndFreezeHoldUnderFaults")
}
