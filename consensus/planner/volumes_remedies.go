package planner

import (
	"cmp"
	"path"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// dataLossRemedies lists a user's options for starting a copy on the given host when its data is unavailable. A start without
// data is among them only if the mesh knows no saved data that it would pass over.
func (v *meshView) dataLossRemedies(a *appPlan, home state.Home, host string) state.Remedies {
	r := v.savedDataOf(a, home)
	r.Host, r.Home, r.Stranded = host, home.Host, v.hostStoringData(&home) == nil
	r.Rejoins, r.Client = a.hasQuorumWithout(home.N), a.canSafelyDiscardVolumes(home)
	first, _ := v.dataToRecoverFirst(a, home)
	r.Empty = first == a
	if homeHost := v.hostStoringData(&home); homeHost != nil && homeHost.obs.Alive && home.Checkpoint.Missing != "" {
		r.Home, r.Volume = "", path.Base(home.Checkpoint.Missing.First())
	}
	return r
}

// savedDataOf finds the mirror, the backup and the kept data of a copy, and a host that has such data and does not answer.
func (v *meshView) savedDataOf(a *appPlan, home state.Home) state.Remedies {
	key := a.copyKey(home)
	_, newest := v.newestMirror(a, home)
	r := state.Remedies{
		Copy: key, Mirror: newest.Taken != 0, MirrorTaken: timeFromMillis(newest.Taken),
		Kept: pickDataToRestore(v.restorableLeftoverData(a.Spec, home.N)),
	}
	if b, _ := a.Spec.Backup(); a.CopyHasOwnBackups(home) && !a.restoreAffectsOtherCopies(home) {
		r.Backup, r.BackupTaken = true, v.backupStatus(a, home, b).Taken
	}

	var hosts []string
	for _, holder := range home.Holders {
		hosts = append(hosts, holder.Host)
	}
	for _, kept := range v.listKeptData(func(k topology.CopyKey) bool { return k == key }) {
		if kept.Relation != topology.RelationUnrelated {
			hosts = append(hosts, kept.Host)
		}
	}
	if i := slices.IndexFunc(hosts, func(host string) bool { return host != home.Host && !v.byName[host].obs.Alive }); i >= 0 {
		r.Away = hosts[i]
	}
	return r
}

// dataToRecoverFirst returns the given data, unless nothing of it is saved and another member of its group waits with saved
// data. That member comes first, because a group that begins empty does so as a whole.
func (v *meshView) dataToRecoverFirst(a *appPlan, home state.Home) (*appPlan, state.Home) {
	if a.group == nil || v.savedDataOf(a, home).HasSavedData() {
		return a, home
	}
	for _, other := range v.dataThatGroupAwaits(a.group) {
		if member := a.group.member(other.App); v.savedDataOf(member, other.Home).HasSavedData() {
			return member, other.Home
		}
	}
	return a, home
}

// dataThatGroupAwaits returns the data of a group whose host is off or removed, and that no recovery replaces yet.
func (v *meshView) dataThatGroupAwaits(g *appGroup) []state.CopyDataLocation {
	if g == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(g.homes), func(h state.CopyDataLocation) bool {
		transfer, _ := v.state.Transfer(h.Key())
		home := v.hostStoringData(&h.Home)
		return home != nil && home.obs.Alive || transfer.RestoresSavedData()
	})
}

// dataLossRemedies lists a user's options for starting a copy whose data is unavailable, and suggests a host to start it on.
// For a restore from a mirror, it prefers the mirror's own host.
func (sc *scheduler) dataLossRemedies(a *appPlan, home state.Home) state.Remedies {
	a, home = sc.view.dataToRecoverFirst(a, home)
	r := sc.view.dataLossRemedies(a, home, "")
	switch holder, _ := sc.view.newestMirror(a, home); {
	case a.group != nil && len(a.group.moves) > 0: // another host would cancel the recovery of the other members
		r.Host = a.group.moves[0].To
	case r.Rejoins || r.Client:
		r.Host = sc.quorumSafeHost(a, home.N)
	case r.Mirror:
		r.Host = cmp.Or(sc.chooseRecoveryHost(a, home, holder.Host), sc.view.byName[holder.Host]).Name
	}
	return r
}

// RemediesFor lists a user's options for starting a copy on the given host when its data is unavailable. A copy without
// data of its own gets those of its group.
func RemediesFor(s *state.State, obs state.Observations, key topology.CopyKey, host string) state.Remedies {
	view := newMeshView(s, obs)
	a := view.app(key.App)
	h, hasData := a.DataLocation(key.N)
	if g := a.group; !hasData && g != nil && len(g.homes) > 0 {
		a, h = g.member(g.homes[0].App), g.homes[0].Home
	} else if !hasData {
		h.N = key.N
	}

	a, h = view.dataToRecoverFirst(a, h)
	r := view.dataLossRemedies(a, h, host)
	r.Stranded = r.Stranded && h.Host != ""
	return r
}

// RemediesWithoutBackup is RemediesFor for a copy whose backup target has turned out to have no backup of it. The result is
// zero while the copy has its data.
func RemediesWithoutBackup(s *state.State, obs state.Observations, key topology.CopyKey) state.Remedies {
	view := newMeshView(s, obs)
	a := view.app(key.App)
	if a == nil {
		return state.Remedies{}
	}
	h, hasData := a.DataLocation(key.N)
	if !hasData || view.isDataAvailable(h) {
		return state.Remedies{}
	}

	// Another member of the group comes first if it has saved data. Its backup counts only if a host has reported it.
	sc := &scheduler{view, newMassFailureGate(view)}
	r := sc.dataLossRemedies(a, h)
	r.Backup = false
	for _, other := range view.dataThatGroupAwaits(a.group) {
		theirs := sc.dataLossRemedies(a.group.member(other.App), other.Home)
		if theirs.Backup = !theirs.BackupTaken.IsZero() && other.Key() != key; !r.HasSavedData() && theirs.HasSavedData() {
			return theirs
		}
	}
	return r
}
