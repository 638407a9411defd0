package state

import (
	"hash/fnv"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// EmptyCause tells a member of a clustered app, such as etcd, why its volumes are empty. The member can then choose between
// bootstrapping and joining. It is passed in the environment variable GANGLION_EMPTY.
type EmptyCause string

// The values of EmptyCause.
const (
	EmptyFirst    EmptyCause = "first"    // the copy founds the cluster with its peers
	EmptyAdded    EmptyCause = "added"    // the copy was added to a working cluster by raising the count
	EmptyReplaced EmptyCause = "replaced" // the copy replaces one whose data is lost
)

// whyCopyStartsEmpty works out why a member of a clustered app starts with empty volumes. The second argument says where its
// data was before, and is zero for a new copy. An empty result leaves the default in force.
func (ed *homeEditor) whyCopyStartsEmpty(app App, oldHome Home) EmptyCause {
	isEarlier := func(h Home) bool { return h.Data.ID < ed.tx.index }
	switch {
	case ed.state.level < RepairLevel || !app.Spec.HasPeers():
	case oldHome.Host != "" && oldHome.DataIsInOtherMesh():
		return EmptyFirst
	case oldHome.Host != "":
		return EmptyReplaced
	case app.Versions[app.Stable].KeepsData() && slices.ContainsFunc(app.Homes, isEarlier):
		return EmptyAdded
	}
	return ""
}

// WhyVolumesAreEmpty returns why a member of a clustered app started with empty volumes. Older meshes record no cause, so it is
// inferred if missing. A member that has lost its data must never be told "first", because it would bootstrap a second
// cluster.
func (a Assignment) WhyVolumesAreEmpty() EmptyCause {
	switch {
	case a.Began != "":
		return a.Began
	case a.Data.Origin == DataEmpty:
		return EmptyReplaced
	}
	return EmptyFirst
}

// BacksUpAnotherAppsData reports whether a copy has no data of its own, and its backup dumps the data of another app that it
// connects to. A restore of that dump would overwrite the other app's data.
func (a App) BacksUpAnotherAppsData(location Home) bool {
	b, _ := a.Spec.Backup()
	return b.Dump != nil && location.Checkpoint.Filled == "" &&
		slices.ContainsFunc(a.Spec.References(), func(ref syntax.Reference) bool { return ref.App != a.Spec.Name })
}

// HistoryIDForDumps returns the id under which the dumps of a clustered database (peers = true) are filed in the backup repository.
// It is "" for other apps. The id stays the same when copies are replaced, but changes if the app or the mesh is recreated.
func (s *State) HistoryIDForDumps(app App) topology.Lineage {
	if app.Spec.DumpPort() == "" {
		return ""
	}
	id := fnv.New64a()
	id.Write([]byte(s.meshID + "/" + strconv.FormatUint(app.Created, 10)))
	return topology.Lineage("").RestartHistory(id.Sum64())
}
