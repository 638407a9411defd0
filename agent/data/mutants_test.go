//go:build linux

package data

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of the lineage and the owner, and see it caught")

const (
	lineageFile = "consensus/topology/lineage.go"
	ownerFile   = "agent/data/owner.go"
)

var seededBugs = []mutanttest.Bug{
	{Name: "identities are not compared", File: lineageFile, Old: " || identity != otherIdentity {", New: " || identity+otherIdentity == 0 {"},
	{Name: "positions are not compared", File: lineageFile, Old: "t.id == last.id && t.position >= last.position", New: "t.id == last.id"},
	{Name: "positions of two timelines are compared", File: lineageFile, Old: "t.id == last.id && t.position >= last.position", New: "t.position >= last.position"},
	{Name: "a state is not its own ancestor", File: lineageFile, Old: "t.position >= last.position", New: "t.position > last.position"},
	{Name: "a fork keeps its timeline", File: lineageFile, Old: "append(lines, lineageTimeline{id: id})", New: "lines"},
	{Name: "a newer mirror is overwritten", File: ownerFile, Old: "r == topology.RelationOlder || r == topology.RelationSame", New: "r.OneLine()"},
	{Name: "a forked mirror is overwritten", File: ownerFile, Old: "r == topology.RelationOlder || r == topology.RelationSame", New: "r != topology.RelationNewer"},
	{Name: "a mirror of an earlier release is always overwritten", File: ownerFile, Old: "held.Taken.UnixMilli() >= o.LossAt", New: "o.LossAt >= 0"},
	{Name: "data of the present app is purged", File: ownerFile, Old: ".ID >= before {", New: ".ID > before {"},
	{Name: "data of a deleted app is adopted", File: ownerFile, Old: "m.ID != 0 && m.ID < created &&", New: "m.ID == 0 &&"},
	{Name: "kept data has no lineage", File: ownerFile, Old: ", Lineage: string(k.markers.nextLineage(id, m))}", New: "}"},
	{Name: "arriving data begins a new line", File: ownerFile, Old: "Lineage: n.Lineage.Fork(want.ID)}", New: "Lineage: n.Lineage.Anew(want.ID)}"},
	{Name: "needed data is deleted", File: ownerFile, Old: "case k.Needs(e):", New: "case false:"},
	{Name: "data in use counts as kept", File: "agent/data/kept.go", Old: "== kept && !inUse {", New: "== kept && (inUse || true) {"},
	{Name: "a complete transfer is always deleted", File: "agent/data/tidy.go", Old: "at.Number != 0 && at.Number < n.ID:", New: "at.Number != 0:"},
	{Name: "a new agent goes on with the old timeline", File: "agent/data/marker.go", Old: "if ms.issued[id] == m.Lineage {", New: "if true {"},
	{Name: "a move takes only a part of the timeline", File: "agent/data/serve.go", Old: "own.Lineage.Whole()", New: "own.Lineage"},
}

func TestSeededBugsFit(t *testing.T) { mutanttest.Fit(t, "../..", seededBugs) }

func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "../..", seededBugs,
		"TestOnlyAnAncestorIsOverwritten", "TestOnlyDataOfADeletedAppIsPurged", "TestMoveContinuesTheLineage", "TestDiskThatWasPutBackForks",
		"TestCompleteTransferIsKeptIfItMayHaveBeenTheData", "TestKeptDataIsNotDeletedWhileACopyNeedsIt",
	)
}
