package planner

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// mirrorPlanner chooses the hosts that keep the mirrors of each copy's data (the holders).
type mirrorPlanner struct {
	view  *meshView
	gate  *failureGate
	draft *draft

	mirrorCounts map[string]int // number of mirrors by host; nil until countMirrors has run
	// setHolders records which hosts already mirror the data that a set of apps has on a given host, so that such mirrors
	// can be kept together. It is nil until countMirrors has run.
	setHolders map[appSetMirrorKey]bool
}

// appSetMirrorKey names a set of apps, a host that has data of those apps (home), and a host that mirrors that data (holder).
type appSetMirrorKey struct{ set, home, holder string }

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
		if home := p.view.homeHost(&h); home == nil || !home.reporting || moves || h.Checkpoint.Missing != "" || len(p.draft.mirrors) >= maxOps {
			continue
		}
		hosts := p.desiredMirrorHosts(a, h, m)
		if !slices.EqualFunc(hosts, h.Holders, func(host string, x topology.Holder) bool { return host == x.Host }) {
			p.draft.mirrors = append(p.draft.mirrors, topology.Command{SetHolders: &topology.SetHolders{Copy: key, Data: h.Data.ID, Hosts: hosts}})
		}
	}
}

// desiredMirrorHosts returns the hosts that are to hold the mirrors of a copy. A holder that is being replaced stays at the end
// of the list until the others have complete mirrors.
func (p *mirrorPlanner) desiredMirrorHosts(a *appPlan, h topology.Home, m intent.Mirror) []string {
	var preferred, outgoing []string
	if a.group != nil {
		preferred = slices.Clone(p.groupMirrorHosts(a.group))
	} else {
		preferred = p.preferredMirrorHosts(a, h, m)
	}
	for _, x := range h.Holders {
		if !slices.Contains(preferred, x.Host) && a.trustsHostWithMirror(p.view.byName[x.Host]) {
			outgoing = append(outgoing, x.Host)
		}
	}

	isHome := func(host string) bool { return host == h.Host }
	switch {
	// Backups are made from a mirror. With no other host available, the host that has the data keeps the mirror itself.
	case len(preferred) == 0 && a.backsUpMirror() && !p.view.byName[h.Host].Worker:
		preferred, outgoing = []string{h.Host}, slices.DeleteFunc(outgoing, isHome)
	case slices.ContainsFunc(preferred, func(host string) bool { return p.view.mirrorReportFrom(host, a, h).Taken == 0 }):
		outgoing = slices.DeleteFunc(outgoing, func(host string) bool { // do not wait for a copy that has never run: its mirrors never become complete
			held := p.view.mirrorReportFrom(host, a, h)
			return h.Checkpoint.Filled == "" && held.ID != 0 && held.Taken == 0
		})
	case len(preferred) >= m.Hosts:
		outgoing = nil
	default:
		outgoing = slices.DeleteFunc(outgoing, isHome)
	}

	all := append(preferred, outgoing...)
	return all[:min(len(all), topology.MaxHolders)]
}

// preferredMirrorHosts returns the hosts that should mirror a copy: the current ones that can stay, plus new ones up to the
// declared number. A host without free space is the last choice. It is still better than none, because it reports why the
// mirror fails.
func (p *mirrorPlanner) preferredMirrorHosts(a *appPlan, h topology.Home, m intent.Mirror) (preferred []string) {
	var taken, full []string
	for _, x := range h.Holders {
		host := p.view.byName[x.Host]
		switch taken = append(taken, x.Host); {
		case x.Host == h.Host, !a.allowsMirrorOn(host), p.shouldReplaceMirrorHost(a, host, m):
		case host.obs.Disk != "" || slices.ContainsFunc(a.dataMirroredTogether(h), func(o topology.AppHome) bool { return p.view.mirrorReportFrom(x.Host, p.view.app(o.App), o.Home).Full }):
			full = append(full, x.Host)
		default:
			preferred = append(preferred, x.Host)
		}
	}

	for len(preferred) < m.Hosts {
		next, fits := p.chooseMirrorHost(a, h, slices.Concat(preferred, taken))
		switch {
		case len(full) > 0 && (!fits || a.frozen):
			preferred, full = append(preferred, full[0]), full[1:]
		case next == nil:
			return preferred
		default:
			preferred = append(preferred, next.Name)
			p.mirrorCounts[next.Name]++
			p.setHolders[appSetMirrorKey{a.Set, h.Host, next.Name}] = a.Set != ""
		}
	}
	return preferred[:m.Hosts]
}

// dataMirroredTogether returns the data locations that must be mirrored on the same hosts as h: those of all copies in the
// app's group, or only h if there is no group.
func (a *appPlan) dataMirroredTogether(h topology.Home) []topology.AppHome {
	if a.group != nil {
		return a.group.homes
	}
	return []topology.AppHome{{App: a.Spec.Name, Home: h}}
}

// groupMembers returns all apps in this app's group, or only this app if it is in no group.
func (a *appPlan) groupMembers() []*appPlan {
	if a.group != nil {
		return a.group.apps
	}
	return []*appPlan{a}
}

// groupMirrorHosts returns the hosts that mirror all the data of a group. The whole group follows the choice for one copy: the
// one whose first mirror host was assigned earliest.
func (p *mirrorPlanner) groupMirrorHosts(g *groupPlan) []string {
	if g.holders != nil {
		return g.holders
	}
	since := func(h topology.AppHome) uint64 {
		// Do not follow a copy whose data is missing. Its mirror hosts are never updated, so following it would undo every
		// change for the other copies.
		if _, ok := g.member(h.App).Spec.Mirror(); !ok || h.Checkpoint.Missing != "" {
			return math.MaxUint64
		}
		if len(h.Holders) == 0 {
			return math.MaxUint64 - 1
		}
		return h.Holders[0].ID
	}
	first := slices.MinFunc(g.homes, func(x, y topology.AppHome) int { return cmp.Compare(since(x), since(y)) })
	a := g.member(first.App)
	m, _ := a.Spec.Mirror()
	g.holders = append([]string{}, p.preferredMirrorHosts(a, first.Home, m)...)
	return g.holders
}

// shouldReplaceMirrorHost reports whether a mirror needs a new host, because its host is being removed or has been off for
// longer than a reboot takes.
func (p *mirrorPlanner) shouldReplaceMirrorHost(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	return h.Removing || p.draft.isDownPastMirrorTimeout(a, h, m) && !a.frozen && !p.gate.blocksMoves()
}

// isDownPastMirrorTimeout reports whether a host has been down for at least m.LostAfter. For a host that went down more recently, it
// schedules another decision for when that time is up.
func (d *draft) isDownPastMirrorTimeout(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	if h.obs.Alive {
		return false
	}
	left := max(m.LostAfter.Std()-h.obs.DownFor, a.timeUntilLost(h))
	d.wakeAfter(left)
	return left <= 0
}

// mirrorReserve is the disk space, in bytes, that must remain free on a host besides a new mirror.
const mirrorReserve = 64 << 20

// chooseMirrorHost returns the best additional host for a mirror, or nil, and reports whether that host has enough free space.
// The criteria are, in order: the host has enough space; it has restic, if backups need it; the copy may run there; it
// already mirrors data of the same set of apps from the same source host; its spread label differs from that of the source
// host; it has more free space per mirror.
func (p *mirrorPlanner) chooseMirrorHost(a *appPlan, home topology.Home, taken []string) (best *hostPlan, fits bool) {
	saved := slices.ContainsFunc(a.groupMembers(), (*appPlan).backsUpMirror)
	spread, need := a.Spec.Place.Spread, int64(mirrorReserve)
	for _, h := range a.dataMirroredTogether(home) {
		size, _ := dataUsage(p.view.homeHost(&h.Home), h.Key(), h.Checkpoint)
		if _, o := p.view.newestMirror(p.view.app(h.App), h.Home); o.Taken != 0 {
			size = o.Bytes // a mirror's size includes all files, but not the holes of sparse files
		}
		need += size
	}

	var least [7]int
	for _, h := range p.view.hosts {
		if !h.mayHoldMirror() || !a.allowsMirrorOn(h) || h.Name == home.Host || slices.Contains(taken, h.Name) {
			continue
		}
		p.countMirrors()
		score := [7]int{
			countIf(h.obs.Free != 0 && h.obs.Free < need), countIf(saved && !h.obs.Restic),
			countIf(slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return a.fit(h).refused != "" })),
			countIf(!p.setHolders[appSetMirrorKey{a.Set, home.Host, h.Name}]),
			countIf(spread != "" && h.obs.Labels[spread] == p.view.byName[home.Host].obs.Labels[spread]),
			-bits.Len64(uint64(h.obs.Free) / uint64(p.mirrorCounts[h.Name]+1)), p.mirrorCounts[h.Name],
		}
		if best == nil || slices.Compare(score[:], least[:]) < 0 {
			best, least = h, score
		}
	}
	return best, best != nil && least[0] == 0
}

// allowsMirrorOn reports whether a host may hold the app's mirrors: the app trusts the host, and place.holders allows it.
func (a *appPlan) allowsMirrorOn(h *hostPlan) bool {
	return a.trustsHostWithMirror(h) && !slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool {
		return len(a.Spec.Place.Holders) > 0 && !slices.Contains(a.Spec.Place.Holders, h.Name)
	})
}

// trustsHostWithMirror reports whether a host is trusted with the app's mirrors. A worker is trusted only if the app names it and
// the mirrors are not backed up. The mirror's host makes the backups, so it gets the backup target's credentials, which open
// the backups of all apps.
func (a *appPlan) trustsHostWithMirror(h *hostPlan) bool {
	return !h.Worker || !slices.ContainsFunc(a.groupMembers(), (*appPlan).backsUpMirror) &&
		slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return placementNamesHost(a.Spec, h.Name) })
}

// backsUpMirror reports whether the app's backups are made from its mirror, by the first host that keeps one.
func (a *appPlan) backsUpMirror() bool {
	b, saved := a.Spec.Backup()
	return saved && !b.AtHome()
}

// placementNamesHost reports whether an app names a host for its copies or its mirrors.
func placementNamesHost(spec intent.App, host string) bool {
	return slices.Contains(spec.Place.NamedHosts(), host) || slices.Contains(spec.Place.Holders, host)
}

// mayHoldMirror reports whether a host is in a state to take a new mirror.
func (h *hostPlan) mayHoldMirror() bool {
	return h.reporting && h.Drain == topology.DrainNone && h.obs.Disk == "" && h.supportsMirrors()
}

func (h *hostPlan) supportsMirrors() bool { return h.supportsFeatureLevel(topology.RetentionLevel) }

// supportsFeatureLevel reports whether the host's agent supports the features of a level.
func (h *hostPlan) supportsFeatureLevel(level uint) bool {
	return level+h.obs.LevelsBehind <= topology.Level
}

func (p *mirrorPlanner) countMirrors() {
	if p.mirrorCounts != nil {
		return
	}
	p.mirrorCounts, p.setHolders = map[string]int{}, map[appSetMirrorKey]bool{}
	for _, a := range p.view.apps {
		for _, h := range a.Homes {
			for _, x := range h.Holders {
				p.mirrorCounts[x.Host]++
				p.setHolders[appSetMirrorKey{a.Set, h.Host, x.Host}] = a.Set != ""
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
func (v *meshView) mirrorReportFrom(host string, a *appPlan, h topology.Home) topology.MirrorObs {
	holder, ok := h.Holder(host)
	if o := v.obs.Hosts[host].Mirrors[topology.CopyKey{App: a.Spec.Name, N: h.N}]; ok && o.ID == holder.ID {
		return o
	}
	return topology.MirrorObs{}
}
