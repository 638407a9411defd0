package planner

import (
	"cmp"
	"path"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file decides how a user can start a copy whose data is missing or out of reach. Statuses, previews and refusals all
// get their remedies from scheduler.recoveryFrom, which asks the scheduler for each host that it names.

// savedData is what the mesh has of a copy's data besides the copy's own directory.
type savedData struct {
	holder      string // the host with the newest mirror in reach; empty if there is none
	mirrorTaken time.Time
	backup      bool              // the app declares a backup that replaces only this copy's data
	backupTaken time.Time         // zero if unknown
	kept        topology.KeptData // zero if no host in reach keeps data of the copy's history
	away        string            // a host that has a mirror or kept data, and does not answer
}

func (s savedData) exists() bool {
	return s.holder != "" || s.backup || s.kept.ID != "" || s.away != ""
}

func (v *meshView) savedDataOf(a *appPlan, home state.Home) savedData {
	holder, newest := v.newestMirror(a, home)
	saved := savedData{holder: holder.Host, mirrorTaken: timeFromMillis(newest.Taken)}
	if kept := pickDataToRestore(v.restorableLeftoverData(a.Spec, home.N)); kept.Relation != topology.RelationUnrelated {
		saved.kept = kept
	}
	if b, _ := a.Spec.Backup(); a.CopyHasOwnBackups(home) && !a.restoreAffectsOtherCopies(home) {
		saved.backup, saved.backupTaken = true, v.backupStatus(a, home, b).Taken
	}

	var hosts []string
	for _, holder := range home.Holders {
		hosts = append(hosts, holder.Host)
	}
	for _, kept := range v.listKeptData(func(k topology.CopyKey) bool { return k == a.copyKey(home) }) {
		if kept.Relation != topology.RelationUnrelated {
			hosts = append(hosts, kept.Host)
		}
	}
	if i := slices.IndexFunc(hosts, func(host string) bool { return host != home.Host && !v.byName[host].obs.Alive }); i >= 0 {
		saved.away = hosts[i]
	}
	return saved
}

// dataToRecoverFirst returns the given data, unless nothing of it is saved and another member of its group waits with saved
// data. That member comes first, because a group that begins empty does so as a whole.
func (v *meshView) dataToRecoverFirst(a *appPlan, home state.Home) (*appPlan, state.Home) {
	if a.group == nil || v.savedDataOf(a, home).exists() {
		return a, home
	}
	for _, other := range v.dataThatGroupAwaits(a.group) {
		if member := a.group.member(other.App); v.savedDataOf(member, other.Home).exists() {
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

// userRequest is what a user's request says about a recovery. The zero value stands for a status, which nobody has requested.
type userRequest struct {
	host        string // the host to prefer
	leavesAHome bool   // the user does not wait for a home that is off
}

// recoveryOf returns the ways to start a copy whose data is missing or out of reach.
func (sc *scheduler) recoveryOf(a *appPlan, home state.Home, asked userRequest) topology.Recovery {
	a, home = sc.view.dataToRecoverFirst(a, home)
	return sc.recoveryFrom(a, home, sc.view.savedDataOf(a, home), asked)
}

// recoveryFrom returns the ways to start a copy from some saved data, or without any.
func (sc *scheduler) recoveryFrom(a *appPlan, home state.Home, saved savedData, asked userRequest) (r topology.Recovery) {
	possible := sc.view.possibleRemedies(a, home, saved, asked)
	for _, remedy := range possible {
		if remedy, ok := sc.withHost(remedy, a, home, asked.host, saved.holder); ok {
			r.Remedies = append(r.Remedies, remedy)
		}
	}

	needsNoData := len(possible) > 0 && possible[0].Harm() == topology.HarmNone
	if saved.holder == "" && !needsNoData {
		r.SavedOn = saved.away
	}
	if len(possible) > 0 && len(r.Remedies) == 0 {
		r.NoHost = sc.noRemedyHostReason(possible[0].Action, a, home)
		if h := sc.drainedRecoveryHost(a, home); h != nil {
			r.Remedies = []topology.Remedy{{Action: topology.RemedyUndrain, Copy: a.copyKey(home), Host: h.Name}}
		}
	}
	return r
}

// possibleRemedies returns the remedies that a copy's data allows, the least harmful first. They have no hosts yet.
func (v *meshView) possibleRemedies(a *appPlan, home state.Home, saved savedData, asked userRequest) []topology.Remedy {
	// In two cases, starting empty is the only advice. A member of a healthy cluster catches up from the others, which would
	// refuse old data. A backup sidecar has no data of its own, and restoring its dump would overwrite the healthy database
	// that it serves.
	key := a.copyKey(home)
	switch {
	case a.hasQuorumWithout(home.N):
		return []topology.Remedy{{Action: topology.RemedyRejoin, Copy: key}}
	case a.canSafelyDiscardVolumes(home):
		return []topology.Remedy{{Action: topology.RemedyStateless, Copy: key}}
	}

	list := saved.remedies(key)
	dataHost := v.hostStoringData(&home)
	switch {
	case dataHost == nil && home.Host != "":
		list = append(list, topology.Remedy{Action: topology.RemedyAwaitFiles, Copy: key})
	case dataHost != nil && dataHost.obs.Alive && home.Checkpoint.Missing != "" && a.copyByNumber(home.N) != nil: // cp and restart need the copy
		list = append(list, topology.Remedy{Action: topology.RemedyFiles, Copy: key, Volume: path.Base(home.Checkpoint.Missing.First())})
	}
	if !saved.exists() && (dataHost == nil || dataHost.obs.Alive || asked.leavesAHome) {
		list = append(list, topology.Remedy{Action: topology.RemedyEmpty, Copy: key})
	}
	return list
}

// remedies returns a remedy for each kind of saved data, the newest data first.
func (s savedData) remedies(key topology.CopyKey) (list []topology.Remedy) {
	if s.holder != "" {
		list = append(list, topology.Remedy{Action: topology.RemedyMirror, Copy: key, Since: s.mirrorTaken})
	}
	if s.backup {
		list = append(list, topology.Remedy{Action: topology.RemedyBackup, Copy: key, Since: s.backupTaken})
	}
	if s.kept.ID != "" {
		list = append(list, keptDataRemedy(s.kept))
	}

	// Sorting would rank a backup of unknown age below other data. The age is unknown when the copy's host is lost, yet the
	// backup is probably newer than a leftover directory.
	if !s.backup || !s.backupTaken.IsZero() {
		slices.SortStableFunc(list, func(x, y topology.Remedy) int { return y.Since.Compare(x.Since) })
	}
	return list
}

func keptDataRemedy(kept topology.KeptData) topology.Remedy {
	r := topology.Remedy{Action: topology.RemedyKept, Copy: kept.Copy, Kept: &kept}
	// Data of another fork may lack writes from before its time, so do not promise that only later ones are lost.
	if kept.Relation.IsLinearHistory() {
		r.Since = kept.Written
	}
	return r
}

// RemediesFor returns the ways to start a copy whose data is unavailable, on the given host if that takes it. A copy without
// data of its own gets those of its group.
func RemediesFor(s *state.State, obs state.Observations, key topology.CopyKey, host string) topology.Recovery {
	sc := newScheduler(newMeshView(s, obs))
	a, home := sc.view.app(key.App).dataNeededBy(key.N)
	return sc.recoveryOf(a, home, userRequest{host: host, leavesAHome: true})
}

// dataNeededBy returns the data of copy n, or else that of its group. The home has no host if there is neither.
func (a *appPlan) dataNeededBy(n int) (owner *appPlan, home state.Home) {
	if home, ok := a.DataLocation(n); ok {
		return a, home
	}
	if g := a.group; g != nil && len(g.homes) > 0 {
		return g.member(g.homes[0].App), g.homes[0].Home
	}
	return a, state.Home{N: n}
}

// RemediesWithoutBackup is RemediesFor for a copy whose backup target has turned out to have no backup of it. The result is
// zero while the copy has its data.
func RemediesWithoutBackup(s *state.State, obs state.Observations, key topology.CopyKey) topology.Recovery {
	sc := newScheduler(newMeshView(s, obs))
	a := sc.view.app(key.App)
	if a == nil {
		return topology.Recovery{}
	}
	home, hasData := a.DataLocation(key.N)
	if !hasData || sc.view.isDataAvailable(home) {
		return topology.Recovery{}
	}

	// Another member of the group comes first if it has saved data. Its backup counts only if a host has reported it.
	saved := sc.view.savedDataOf(a, home)
	saved.backup = false
	for _, other := range sc.view.dataThatGroupAwaits(a.group) {
		member := a.group.member(other.App)
		theirs := sc.view.savedDataOf(member, other.Home)
		if theirs.backup = !theirs.backupTaken.IsZero() && other.Key() != key; !saved.exists() && theirs.exists() {
			a, home, saved = member, other.Home, theirs
			break
		}
	}
	return sc.recoveryFrom(a, home, saved, userRequest{leavesAHome: true})
}

// WhyCopyCannotMoveTo returns why a host would refuse a copy that a user moves there, or "" if the host would take the copy.
// The reason ends with a command that works, or says that no host takes the copy.
func WhyCopyCannotMoveTo(s *state.State, obs state.Observations, key topology.CopyKey, host string) string {
	sc := newScheduler(newMeshView(s, obs))
	a, to := sc.view.app(key.App), sc.view.byName[host]
	if a == nil || to == nil {
		return ""
	}

	var why string
	switch c, rule := a.copyByNumber(key.N), state.RuleAgainstWorker(s, key.App, host); {
	case a.group != nil && to != a.group.currentHost:
		why = a.group.whyDoesNotFitOn(to, false)
	case a.group == nil && c != nil && to != c.host:
		why = to.refusal(a.placementRequestForMove(c))
	case c == nil && rule != "": // the copy is not placed, so only its data would move
		why = "refused by " + rule
	}
	if why == "" {
		return ""
	}

	if owner, home := a.dataNeededBy(key.N); home.Host != "" && !sc.view.isDataAvailable(home) {
		return why + sc.recoveryOf(owner, home, userRequest{leavesAHome: true}).String()
	}
	return why + sc.otherMoveAdvice(a, key)
}

// otherMoveAdvice returns the end of a message that refuses a move: a move that the leader would accept, or why no host
// takes the copy. It returns "" for a copy that cannot move, whatever the host.
func (sc *scheduler) otherMoveAdvice(a *appPlan, key topology.CopyKey) string {
	var to *hostPlan
	var whyNone func() string
	switch c := a.copyByNumber(key.N); {
	case a.group != nil && a.group.copyWithMountHome() == nil:
		to, whyNone = sc.bestOtherHost(a.group), func() string { return sc.whyOtherHostsRefuseGroup(a.group) }
	case a.group == nil && c != nil && !a.Spec.PerHost && !c.hasMountHome():
		n := a.placementRequestForMove(c)
		n.avoidHosts = []string{c.Host}
		to, whyNone = sc.choose(n), func() string { return sc.whyOtherHostsRefuse(n, c.host) }
	default:
		return ""
	}
	if to == nil {
		return topology.Recovery{NoHost: whyNone()}.String()
	}
	return "; " + topology.Remedy{Action: topology.RemedyMove, Copy: key, Host: to.Name}.String()
}

// otherRecoveryHostAdvice returns the end of a message that refuses a recovery on some host: a host that takes the copy, or
// why there is none.
func (sc *scheduler) otherRecoveryHostAdvice(a *appPlan, home state.Home, source state.Source) string {
	if source.Holder.ID != 0 {
		mirror := savedData{holder: source.Holder.Host, mirrorTaken: timeFromMillis(source.Taken)}
		return sc.recoveryFrom(a, home, mirror, userRequest{}).String()
	}
	// The user may have chosen among several backups, so name only the host.
	if to := sc.chooseRecoveryHost(a, home, cmp.Or(source.Holder.Host, home.Host)); to != nil {
		return "; host " + to.Name + " would take it"
	}
	return topology.Recovery{NoHost: sc.noRecoveryHostReason(a, home)}.String()
}
