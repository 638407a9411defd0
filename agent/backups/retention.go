package backups

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// series identifies the snapshots for which keep counts together.
type series struct {
	restic.Subject
	origin uint64 // of the lineage
	extra  bool
}

// expired returns the snapshots of a target that keep does not cover. Without a declaration that
// backs a subject up to the target, all its snapshots stay. So does the newest one of each series.
func expired(state *topology.State, target string, list []restic.Snapshot) (out []restic.Snapshot) {
	all := map[series][]restic.Snapshot{}
	for _, s := range list {
		key := series{s.Subject, topology.Lineage(s.Lineage).Origin(), s.Extra}
		all[key] = append(all[key], s)
	}
	for key, snapshots := range all {
		keep := keepOf(state, target, key.Subject)
		if key.extra && keep != (restic.Keep{}) {
			keep = restic.Keep{Last: 10, Hourly: 24}
		}
		out = append(out, keep.Expired(snapshots)...)
	}
	slices.SortFunc(out, func(a, b restic.Snapshot) int { return a.Taken.Compare(b.Taken) })
	return out
}

// keepOf returns the declared keep of a subject in a target, or the zero Keep.
func keepOf(state *topology.State, target string, s restic.Subject) restic.Keep {
	t, _ := state.BackupTarget(target)
	var key topology.CopyKey
	switch {
	case s.Mesh != state.MeshName():
	case s.Name == restic.MeshSubject && t.Spec.Mesh != nil:
		return restic.Keep(t.Spec.Mesh.Keep)
	case key.UnmarshalText([]byte(s.Name)) == nil:
		app, _ := state.App(key.App)
		if b, ok := app.Spec.Backup(); ok && b.To == target {
			return restic.Keep(b.Keep)
		}
	}
	return restic.Keep{}
}
