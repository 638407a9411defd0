//go:build linux

package volumes

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of the lineage and the owner, and see it caught")

const (
	lineageFile = "consensus/topology/lineage.go"
	ownerFile   = "internal/data/volumes/owner.go"
)

var seededBugs = []mutanttest.Bug{
	{Name: "identities are not compared", File: lineageFile, Old: " || identity != otherIdentity {", New: " || identity+otherIdentity == 0 {"},
	{Name: "positions are not compared", File: lineageFile, Old: "t.id == last.id && t.position >= last.position", New: "t.id == last.id"},
	{
		Name: "positions of two timelines are compared", File: lineageFile,
		Old: "t.id == last.id && t.position >= last.position", New: "t.position >= last.position",
	},
	{Name: "a state is not its own ancestor", File: lineageFile, Old: "t.position >= last.position", New: "t.position > last.position"},
	{Name: "a fork keeps its timeline", File: lineageFile, Old: "append(branches, lineageBranch{id: branchID})", New: "branches"},
	{Name: "a newer mirror is overwritten", File: ownerFile, Old: "r == topology.RelationOlder || r == topology.RelationSame", New: "r.IsLinearHistory()"},
	{
		Name: "a forked mirror is overwritten", File: ownerFile,
		Old: "r == topology.RelationOlder || r == topology.RelationSame", New: "r != topology.RelationNewer",
	},
	{Name: "a mirror of an earlier release is always overwritten", File: ownerFile, Old: "existing.Taken.UnixMilli() >= o.LossAt", New: "o.LossAt >= 0"},
	{Name: "data of the present app is purged", File: ownerFile, Old: ".ID >= raftIndex {", New: ".ID > raftIndex {"},
	{Name: "data of a deleted app is adopted", File: ownerFile, Old: "m.ID != 0 && m.ID < appCreationIndex &&", New: "m.ID == 0 &&"},
	{Name: "kept data has no lineage", File: ownerFile, Old: ", Lineage: string(mgr.metadata.nextDataVersion(id, m))}", New: "}"},
	{
		Name: "arriving data begins a new line", File: ownerFile,
		Old: "Lineage: record.Lineage.Fork(want.ID)}", New: "Lineage: record.Lineage.RestartHistory(want.ID)}",
	},
	{Name: "needed data is deleted", File: ownerFile, Old: "case mgr.IsTrashEntryInUse(e):", New: "case false:"},
	{Name: "data in use counts as kept", File: "internal/data/volumes/kept.go", Old: "== dataID && !inUse {", New: "== dataID && (inUse || true) {"},
	{
		Name: "a complete transfer is always deleted", File: "internal/data/volumes/cleanup.go",
		Old: "location.Number != 0 && location.Number < record.ID:", New: "location.Number != 0:",
	},
	{Name: "a new agent goes on with the old timeline", File: "internal/data/volumes/dir_metadata.go", Old: "if ms.lastSavedLineage[id] == m.Lineage {", New: "if true {"},
	{Name: "a move takes only a part of the timeline", File: "internal/data/volumes/serve.go", Old: "forked.Lineage.AtEndOfBranch()", New: "forked.Lineage"},
}

func TestSeededBugsStillApplyAsPatchesToTheCurrentSource(t *testing.T) {
	mutanttest.Fit(t, "../../..", seededBugs)
}

func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "../../..", seededBugs,
		"TestMirrorIsOverwrittenOnlyByTheSameDataOrItsDescendant", "TestOnlyDataOfADeletedAppIsPurged",
		"TestDataLeftBehindByAMoveCountsAsOlderThanTheMovedData", "TestRolledBackDiskIsDetectedAsDiverged",
		"TestCleanupKeepsTransferredDataThatACopyMayHaveUsed", "TestOldDataIsNotDeletedWhileARestoreNeedsIt",
	)
}
