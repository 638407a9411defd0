package planner

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// mirrorPlanner chooses the hosts that keep the mirrors of each copy's data.
type mirrorPlanner struct {
	view  *meshView
	gate  *massFailureGate
	draft *decisionBuilder

	mirrorCounts map[string]int // number of mirrors by host; nil until countMirrors has run
	// mirrorsByAppSet records the source and destination hosts of existing mirrors, for apps that were deployed together. It
	// lets the planner keep their mirrors on the same host. It is nil until countMirrors has run.
	mirrorsByAppSet map[appSetMirrorKey]bool
}

// appSetMirrorKey identifies mirroring from one host to another, for a group of apps that were deployed together.
type appSetMirrorKey struct{ appSet, dataHost, holder string }

// plan chooses the hosts that mirror each copy of an app. It changes nothing while the host with the copy's data does not
// report, because a mirror may then be all that is left of the data.
func (p *mirrorPlanner) plan(a *appPlan) {
	m, ok := a.Spec.Mirror()
	if !ok || a.isGroupMoving() {
		return
	}
	for _, h := range a.Homes {
		key := topology.CopyKey{App: a.Spec.Name, N: h.N}
		_, moves := p.view.state.Transfer(key)
		if home := p.view.hostStoringData(&h); home == nil || !home.reporting || moves || h.Checkpoint.Missing != "" || len(p.draft.mirrors) >= maxOps {
			continue
		}
		hosts := p.desiredHolders(a, h, m)
		if !slices.EqualFunc(hosts, h.Holders, func(host string, x state.Holder) bool { return host == x.Host }) {
			p.draft.mirrors = append(p.draft.mirrors, state.Command{SetHolders: &state.SetMirrorHosts{Copy: key, Data: h.Data.ID, Hosts: hosts}})
		}
	}
}

// desiredHolders returns the hosts that are to hold the mirrors of a copy. A host that is being replaced stays at the
// end of the list until the others have complete mirrors.
func (p *mirrorPlanner) desiredHolders(a *appPlan, home state.Home, m intent.Mirror) []string {
	var preferred, outgoing []string
	if a.group != nil {
		preferred = slices.Clone(p.groupHolders(a.group))
	} else {
		preferred = p.preferredHolders(a, home, m)
	}
	for _, x := range home.Holders {
		if !slices.Contains(preferred, x.Host) && a.trustsHostWithMirror(p.view.byName[x.Host]) {
			outgoing = append(outgoing, x.Host)
		}
	}

	isDataHost := func(host string) bool { return host == home.Host }
	switch {
	// Backups are made from a mirror. With no other host available, the host that has the data keeps the mirror itself.
	case len(preferred) == 0 && a.takesBackupsFromMirror() && !p.view.byName[home.Host].Worker:
		preferred, outgoing = []string{home.Host}, slices.DeleteFunc(outgoing, isDataHost)
	case slices.ContainsFunc(preferred, func(host string) bool { return p.view.mirrorReportFrom(host, a, home).Taken == 0 }):
		outgoing = slices.DeleteFunc(outgoing, func(host string) bool { // do not wait for a copy that has never run: its mirrors never become complete
			held := p.view.mirrorReportFrom(host, a, home)
			return home.Checkpoint.Filled == "" && held.ID != 0 && held.Taken == 0
		})
	case len(preferred) >= m.Hosts:
		outgoing = nil
	default:
		outgoing = slices.DeleteFunc(outgoing, isDataHost)
	}

	all := append(preferred, outgoing...)
	return all[:min(len(all), state.MaxHolders)]
}

// preferredHolders returns the hosts that should mirror a copy: the current ones that can stay, plus new ones up to the
// declared number. A host without free space is the last choice. It is still better than none, because it reports why the
// mirror fails.
func (p *mirrorPlanner) preferredHolders(a *appPlan, home state.Home, m intent.Mirror) (preferred []string) {
	var taken, full []string
	for _, x := range home.Holders {
		host := p.view.byName[x.Host]
		switch taken = append(taken, x.Host); {
		case x.Host == home.Host, !a.allowsMirrorOn(host), p.shouldReplaceHolder(a, host, m):
		case host.obs.Disk != "" || slices.ContainsFunc(a.dataMirroredTogether(home), func(o state.CopyDataLocation) bool {
			return p.view.mirrorReportFrom(x.Host, p.view.app(o.App), o.Home).Full
		}):
			full = append(full, x.Host)
		default:
			preferred = append(preferred, x.Host)
		}
	}

	for len(preferred) < m.Hosts {
		next, fits := p.chooseHolder(a, home, slices.Concat(preferred, taken))
		switch {
		case len(full) > 0 && (!fits || a.frozen):
			preferred, full = append(preferred, full[0]), full[1:]
		case next == nil:
			return preferred
		default:
			preferred = append(preferred, next.Name)
			p.mirrorCounts[next.Name]++
			p.mirrorsByAppSet[appSetMirrorKey{a.Set, home.Host, next.Name}] = a.Set != ""
		}
	}
	return preferred[:m.Hosts]
}

// dataMirroredTogether returns the data that must be mirrored on the same hosts as the given data. That is the data of the whole
// group, or just the given data if the app is in no group.
func (a *appPlan) dataMirroredTogether(home state.Home) []state.CopyDataLocation {
	if a.group != nil {
		return a.group.homes
	}
	return []state.CopyDataLocation{{App: a.Spec.Name, Home: home}}
}

// groupMembers returns all apps in this app's group, or only this app if it is in no group.
func (a *appPlan) groupMembers() []*appPlan {
	if a.group != nil {
		return a.group.apps
	}
	return []*appPlan{a}
}

// groupHolders returns the hosts that mirror the data of a group. All members use the same hosts.
// They are chosen for one reference copy, the one that has had its first holder the longest.
func (p *mirrorPlanner) groupHolders(g *appGroup) []string {
	if g.holders != nil {
		return g.holders
	}
	since := func(h state.CopyDataLocation) uint64 {
		// Avoid using a copy with missing data as the reference. Its list of holders is no longer updated, so the whole
		// group would keep reverting to that stale list.
		if _, ok := g.member(h.App).Spec.Mirror(); !ok || h.Checkpoint.Missing != "" {
			return math.MaxUint64
		}
		if len(h.Holders) == 0 {
			return math.MaxUint64 - 1
		}
		return h.Holders[0].ID
	}
	first := slices.MinFunc(g.homes, func(x, y state.CopyDataLocation) int { return cmp.Compare(since(x), since(y)) })
	a := g.member(first.App)
	m, _ := a.Spec.Mirror()
	g.holders = append([]string{}, p.preferredHolders(a, first.Home, m)...)
	return g.holders
}

// shouldReplaceHolder reports whether a mirror needs a new host, because its host is being removed or has been off for
// longer than a reboot takes.
func (p *mirrorPlanner) shouldReplaceHolder(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	return h.Removing || p.draft.isDownPastMirrorTimeout(a, h, m) && !a.frozen && !p.gate.blocksMoves()
}

// isDownPastMirrorTimeout reports whether a host has been down for at least the mirror's LostAfter timeout. If the timeout
// is still running, it schedules the planner to run again when it expires.
func (d *decisionBuilder) isDownPastMirrorTimeout(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	if h.obs.Alive {
		return false
	}
	left := max(m.LostAfter.Std()-h.obs.DownFor, a.timeUntilLost(h))
	d.wakeAfter(left)
	return left <= 0
}

// mirrorReserve is the disk space, in bytes, that must remain free on a host besides a new mirror.
const mirrorReserve = 64 << 20

// chooseHolder returns the best additional host for a mirror, or nil, and reports whether that host has enough free
// space. Enough space matters most, followed by having restic if backups need it. Next it prefers hosts that suit a
// failover: those that may run the app, then those that already mirror apps deployed with it. Remaining ties go to a
// different failure domain, then to a host that could run the copy right now, and then to the most free space per mirror.
func (p *mirrorPlanner) chooseHolder(a *appPlan, home state.Home, taken []string) (best *hostPlan, fits bool) {
	needsRestic := slices.ContainsFunc(a.groupMembers(), (*appPlan).takesBackupsFromMirror)
	spread, need := a.Spec.Place.Spread, int64(mirrorReserve)
	for _, h := range a.dataMirroredTogether(home) {
		size, _ := dataUsage(p.view.hostStoringData(&h.Home), h.Key(), h.Checkpoint)
		if _, o := p.view.newestMirror(p.view.app(h.App), h.Home); o.Taken != 0 {
			size = o.Bytes // a mirror's size includes all files, but not the holes of sparse files
		}
		need += size
	}

	var bestScore [8]int
	for _, h := range p.view.hosts {
		if !h.mayHoldMirror() || !a.allowsMirrorOn(h) || h.Name == home.Host || slices.Contains(taken, h.Name) {
			continue
		}
		p.countMirrors()
		score := [8]int{
			countIf(h.obs.Free != 0 && h.obs.Free < need), countIf(needsRestic && !h.obs.Restic),
			countIf(slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return a.fit(h).refused != "" })),
			countIf(!p.mirrorsByAppSet[appSetMirrorKey{a.Set, home.Host, h.Name}]),
			countIf(spread != "" && h.obs.Labels[spread] == p.view.byName[home.Host].obs.Labels[spread]),
			countIf(!p.view.takesRecovery(a, home, h)),
			-bits.Len64(uint64(h.obs.Free) / uint64(p.mirrorCounts[h.Name]+1)), p.mirrorCounts[h.Name],
		}
		if best == nil || slices.Compare(score[:], bestScore[:]) < 0 {
			best, bestScore = h, score
		}
	}
	return best, best != nil && bestScore[0] == 0
}

// allowsMirrorOn reports whether a host may store mirrors of the app's data. The host must be trusted with that data. If the
// app lists its allowed holders (place.holders), the host must also be on that list.
func (a *appPlan) allowsMirrorOn(h *hostPlan) bool {
	return a.trustsHostWithMirror(h) && !slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool {
		return len(a.Spec.Place.Holders) > 0 && !slices.Contains(a.Spec.Place.Holders, h.Name)
	})
}

// trustsHostWithMirror reports whether it is safe to store a mirror of the app's data on a host. Only worker hosts are
// restricted: the app must name them explicitly, and the other members of its group must allow that. Even then,
// a worker is refused if backups are made from the mirror. It would need the backup credentials, which give access to the
// backups of all apps.
func (a *appPlan) trustsHostWithMirror(h *hostPlan) bool {
	refuses := func(a *appPlan) bool {
		return a.takesBackupsFromMirror() || a.KeepsData() && a.WithheldFromWorkers(a.view.state) && !placementNamesHost(a.Spec, h.Name)
	}
	return !h.Worker || !slices.ContainsFunc(a.groupMembers(), refuses) &&
		slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return placementNamesHost(a.Spec, h.Name) })
}

// takesBackupsFromMirror reports whether the app's backups are made from its mirror, by the first host that keeps one.
func (a *appPlan) takesBackupsFromMirror() bool {
	b, saved := a.Spec.Backup()
	return saved && !b.AtHome()
}

// placementNamesHost reports whether an app names a host for its copies or its mirrors.
func placementNamesHost(app intent.App, host string) bool {
	return slices.Contains(spec.NamedHosts(app.Place), host) || slices.Contains(app.Place.Holders, host)
}

// mayHoldMirror reports whether a host is in a state to take a new mirror.
func (h *hostPlan) mayHoldMirror() bool {
	return h.reporting && h.Drain == topology.DrainNone && h.obs.Disk == "" && !h.obs.BelowFloor()
}

func (p *mirrorPlanner) countMirrors() {
	if p.mirrorCounts != nil {
		return
	}
	p.mirrorCounts, p.mirrorsByAppSet = map[string]int{}, map[appSetMirrorKey]bool{}
	for _, a := range p.view.apps {
		for _, h := range a.Homes {
			for _, x := range h.Holders {
				p.mirrorCounts[x.Host]++
				p.mirrorsByAppSet[appSetMirrorKey{a.Set, h.Host, x.Host}] = a.Set != ""
			}
		}
	}
}

func countIf(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// mirrorReportFrom returns a host's last report on its mirror of a copy; zero if it has none.
func (v *meshView) mirrorReportFrom(holder string, a *appPlan, home state.Home) state.MirrorObs {
	held, ok := home.MirrorOnHost(holder)
	if o := v.obs.Hosts[holder].Mirrors[topology.CopyKey{App: a.Spec.Name, N: home.N}]; ok && o.ID == held.ID {
		return o
	}
	return state.MirrorObs{}
}
