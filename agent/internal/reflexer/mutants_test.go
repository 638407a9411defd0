package reflexer

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of the disruption budget, and see it caught")

// seededBugs show in whole agents only if goroutines run in a certain order. Package
// integration/virtual has the others.
var seededBugs = []mutanttest.Bug{
	{Name: "copies that an act is ending count as ready", File: "agent/internal/reflexer/disruption.go", Old: "(!r.Ready || b.isCopyReserved(r.ID))", New: "!r.Ready"},
}

func TestSeededBugsStillApplyAsPatchesToTheCurrentSource(t *testing.T) {
	mutanttest.Fit(t, "../../..", seededBugs)
}

func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "../../..", seededBugs, "TestCopyBeingStoppedCountsAsDown")
}
