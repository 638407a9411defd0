package topology

import (
	"hash/fnv"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/intent"
)

// QuorumStatus describes how well a clustered app, one with peers and update.min_ready, would survive the loss of a host.
type QuorumStatus struct {
	MinReady int `json:"min_ready"`
	// Crowded names a copy whose host runs so many of the app's copies that losing the host would break min_ready.
	// CrowdedHost is that host.
	Crowded     string `json:"crowded,omitempty"`
	CrowdedHost string `json:"crowded_host,omitempty"`
	// Spare is a host that can take one more copy without its loss then breaking min_ready. It is set while a copy is down,
	// or while Crowded is set.
	Spare string `json:"spare,omitempty"`
}

// HasQuorum reports whether the app has peers and at least update.min_ready ready copies.
func (st AppStatus) HasQuorum() bool { return st.Quorum != nil && st.Ready >= st.Quorum.MinReady }

// EmptyCause says why the volumes of a copy with peers began empty. The copy gets it as GANGLION_EMPTY.
type EmptyCause string

// The values of EmptyCause.
const (
	EmptyFirst    EmptyCause = "first"    // the copy founds the cluster with its peers
	EmptyAdded    EmptyCause = "added"    // the copy was added to a working cluster by raising the count
	EmptyReplaced EmptyCause = "replaced" // the copy replaces one whose data is lost
)

// emptyVolumesCause returns why a copy starts with empty volumes, for Home.Began. old is the copy's former home, or zero.
func (ed *dataLocationEditor) emptyVolumesCause(app App, old Home) EmptyCause {
	isEarlier := func(h Home) bool { return h.Data.ID < ed.tx.index }
	switch {
	case ed.state.level < RepairLevel || !app.Spec.HasPeers():
	case old.Host != "" && old.Foreign():
		return EmptyFirst
	case old.Host != "":
		return EmptyReplaced
	case app.Versions[app.Stable].KeepsData() && slices.ContainsFunc(app.Homes, isEarlier):
		return EmptyAdded
	}
	return ""
}

// EmptyCause returns why the volumes of a copy with peers began empty. Below feature level RepairLevel the mesh records no
// cause, so it is derived from Data.Origin. Otherwise a copy that has left its data behind could start a second cluster.
func (a Assignment) EmptyCause() EmptyCause {
	switch {
	case a.Began != "":
		return a.Began
	case a.Data.Origin == DataEmpty:
		return EmptyReplaced
	}
	return EmptyFirst
}

// DumpsAnotherApp reports whether a copy has no data of its own, and its backup dumps the data of another app that it
// connects to. A restore of that dump would overwrite the other app's data.
func (a App) DumpsAnotherApp(h Home) bool {
	b, _ := a.Spec.Backup()
	return b.Dump != nil && h.Checkpoint.Filled == "" && slices.ContainsFunc(a.Spec.References(), func(ref intent.Reference) bool { return ref.App != a.Spec.Name })
}

// DumpSeries returns the lineage under which the single dump of an app with peers is saved, or "" for any other app. It
// identifies the whole cluster: it stays the same when copies are replaced, and differs for a new app or mesh.
func (s *State) DumpSeries(app App) Lineage {
	if app.Spec.DumpPort() == "" {
		return ""
	}
	id := fnv.New64a()
	id.Write([]byte(s.meshID + "/" + strconv.FormatUint(app.Created, 10)))
	return Lineage("").Anew(id.Sum64())
}
