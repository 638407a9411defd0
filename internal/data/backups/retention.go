package backups

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
)

// seriesKey identifies a group of snapshots to which one retention policy applies.
type seriesKey struct {
	restic.BackupSource
	origin      uint64 // id of the backed-up data; it changes when the copy starts over with empty data
	unscheduled bool
}

// expiredSnapshots returns the snapshots that this mesh's retention policies no longer keep, oldest first. Snapshots without
// a policy never expire. That is the case if their app was deleted, or now backs up to another target.
func expiredSnapshots(state *state.State, target string, list []restic.Snapshot, now time.Time) (out []restic.Snapshot) {
	all := map[seriesKey][]restic.Snapshot{}
	for _, s := range list {
		key := seriesKey{s.BackupSource, topology.Lineage(s.Lineage).FirstBranchID(), s.Extra}
		all[key] = append(all[key], s)
	}

	ownMeshIDs := prunableMeshIDs(state, list)
	for key, snapshots := range all {
		keep := retentionPolicyOf(state, target, key.BackupSource)
		if key.unscheduled && keep != (restic.RetentionPolicy{}) {
			keep = restic.RetentionPolicy{Last: 10, Hourly: 24}
		}
		expired := expiredInSeries(state, keep, ownSnapshots(state, ownMeshIDs, snapshots), now)
		var copyKey topology.CopyKey
		if copyKey.UnmarshalText([]byte(key.Name)) == nil {
			app, _ := state.App(copyKey.App)
			expired = exceptOverwritten(app.Overwritten, exceptProved(state, copyKey, expired, snapshots), snapshots, now)
		}
		out = append(out, expired...)
	}
	slices.SortFunc(out, func(a, b restic.Snapshot) int { return a.Taken.Compare(b.Taken) })
	return out
}

// expiredInSeries applies a retention policy to snapshots of the same data, and returns those to delete. A restore of an old
// backup makes the data's lineage branch; the newest snapshot of every branch is always kept. Snapshots dated in the future
// are also kept, and do not count against the policy.
func expiredInSeries(state *state.State, keep restic.RetentionPolicy, backups []restic.Snapshot, now time.Time) []restic.Snapshot {
	horizon, stays := now.Add(series.ClockSkew), map[string]bool{}
	for _, b := range series.LastOfEachFork(snapshotsToBackups(state, "", backups), horizon) {
		stays[b.ID] = true
	}
	dated := slices.DeleteFunc(slices.Clone(backups), func(s restic.Snapshot) bool { return s.Taken.After(horizon) })
	return slices.DeleteFunc(keep.Expired(dated), func(s restic.Snapshot) bool { return stays[s.ID] })
}

// exceptProved takes the last backup that has passed its proof out of the expired snapshots of a copy's series. While a proof
// runs it also takes out all later ones, because that proof may make any of them the last to have passed.
func exceptProved(st *state.State, key topology.CopyKey, expired, series []restic.Snapshot) []restic.Snapshot {
	app, _ := st.App(key.App)
	proved := app.BackupVerification(key.N).Passed.Snapshot
	proving := slices.ContainsFunc(st.RunningBackupVerifications(), func(o state.OneOff) bool { return o.App == key.App && o.N == key.N })

	var provedAt time.Time
	if i := slices.IndexFunc(series, func(s restic.Snapshot) bool { return s.ID == proved }); i >= 0 {
		provedAt = series[i].Taken
	}
	return slices.DeleteFunc(expired, func(s restic.Snapshot) bool { return s.ID == proved || proving && !s.Taken.Before(provedAt) })
}

// overwrittenKeptFor is how long the backup from before the load of a dump stays. Other restores keep the former data as long.
const overwrittenKeptFor = 7 * 24 * time.Hour

// exceptOverwritten takes the last backup before each recent load of a dump out of the expired snapshots of a series. It also
// takes out the next one, because the leader's clock dates the load, and that of another host the backup.
func exceptOverwritten(loadsAtMS []int64, expired, series []restic.Snapshot, now time.Time) []restic.Snapshot {
	series = slices.SortedFunc(slices.Values(series), func(a, b restic.Snapshot) int { return a.Taken.Compare(b.Taken) })
	for _, ms := range loadsAtMS {
		if loaded := time.UnixMilli(ms); now.Sub(loaded) < overwrittenKeptFor {
			next, _ := slices.BinarySearchFunc(series, loaded, func(s restic.Snapshot, t time.Time) int { return s.Taken.Compare(t) })
			for _, kept := range series[max(next-1, 0):min(next+1, len(series))] {
				expired = slices.DeleteFunc(expired, func(s restic.Snapshot) bool { return s.ID == kept.ID })
			}
		}
	}
	return expired
}

// retentionPolicyOf returns the retention policy for the backups of a copy, or of the mesh's state, in the given target. If
// none is declared, it returns the zero policy, which deletes nothing.
func retentionPolicyOf(state *state.State, target string, s restic.BackupSource) restic.RetentionPolicy {
	t, _ := state.BackupTarget(target)
	var key topology.CopyKey
	switch {
	case s.Mesh != state.MeshName():
	case s.Name == restic.MeshSubject && t.Spec.Mesh != nil:
		return restic.RetentionPolicy(t.Spec.Mesh.Keep)
	case key.UnmarshalText([]byte(s.Name)) == nil:
		app, _ := state.App(key.App)
		if b, ok := app.Spec.Backup(); ok && b.To == target {
			return restic.RetentionPolicy(b.Keep)
		}
	}
	return restic.RetentionPolicy{}
}
