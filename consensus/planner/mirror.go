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
	// setHolders marks the hosts that hold mirrors for each set of apps and home. It is nil until countMirrors has run.
	setHolders map[setHolderKey]bool
}

// setHolderKey pairs the host that has data of a set of apps (home) with a host that keeps a mirror of it (holder).
type setHolderKey struct{ set, home, holder string }

// plan chooses the mirror holders for each copy of an app. It changes nothing while a copy's home host is away,
// because a mirror may then be all that is left of the data.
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
		hosts := p.holders(a, h, m)
		if !slices.EqualFunc(hosts, h.Holders, func(host string, x topology.Holder) bool { return host == x.Host }) {
			p.draft.mirrors = append(p.draft.mirrors, topology.Command{SetHolders: &topology.SetHolders{Copy: key, Data: h.Data.ID, Hosts: hosts}})
		}
	}
}

// holders returns the hosts that are to hold the mirrors of a copy. A holder that is being replaced stays at the end
// of the list until the others have complete mirrors.
func (p *mirrorPlanner) holders(a *appPlan, h topology.Home, m intent.Mirror) []string {
	var preferred, outgoing []string
	if a.group != nil {
		preferred = slices.Clone(p.groupHolders(a.group))
	} else {
		preferred = p.preferredHolders(a, h, m)
	}
	for _, x := range h.Holders {
		if !slices.Contains(preferred, x.Host) && a.trustsHolder(p.view.byName[x.Host]) {
			outgoing = append(outgoing, x.Host)
		}
	}

	isHome := func(host string) bool { return host == h.Host }
	switch {
	// A backup is made from a mirror, so the home holds one.
	case len(preferred) == 0 && a.backsUpMirror() && !p.view.byName[h.Host].Worker:
		preferred, outgoing = []string{h.Host}, slices.DeleteFunc(outgoing, isHome)
	case slices.ContainsFunc(preferred, func(host string) bool { return p.view.mirrorOn(host, a, h).Taken == 0 }):
		outgoing = slices.DeleteFunc(outgoing, func(host string) bool { // a copy that has never run gets no complete mirror
			held := p.view.mirrorOn(host, a, h)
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

// preferredHolders returns the current holders of a copy that stay, and new ones up to the declared number. A host without
// free space is the last choice; it is still used, because it reports why there is no mirror.
func (p *mirrorPlanner) preferredHolders(a *appPlan, h topology.Home, m intent.Mirror) (preferred []string) {
	var taken, full []string
	for _, x := range h.Holders {
		host := p.view.byName[x.Host]
		switch taken = append(taken, x.Host); {
		case x.Host == h.Host, !a.allowsHolder(host), p.shouldReplaceHolder(a, host, m):
		case host.obs.Disk != "" || slices.ContainsFunc(a.homesSharingHolders(h), func(o topology.AppHome) bool { return p.view.mirrorOn(x.Host, p.view.app(o.App), o.Home).Full }):
			full = append(full, x.Host)
		default:
			preferred = append(preferred, x.Host)
		}
	}

	for len(preferred) < m.Hosts {
		next, fits := p.chooseHolder(a, h, slices.Concat(preferred, taken))
		switch {
		case len(full) > 0 && (!fits || a.frozen):
			preferred, full = append(preferred, full[0]), full[1:]
		case next == nil:
			return preferred
		default:
			preferred = append(preferred, next.Name)
			p.mirrorCounts[next.Name]++
			p.setHolders[setHolderKey{a.Set, h.Host, next.Name}] = a.Set != ""
		}
	}
	return preferred[:m.Hosts]
}

// homesSharingHolders returns the homes whose mirrors share their holders with h: all homes of the app's group, or h alone.
func (a *appPlan) homesSharingHolders(h topology.Home) []topology.AppHome {
	if a.group != nil {
		return a.group.homes
	}
	return []topology.AppHome{{App: a.Spec.Name, Home: h}}
}

// groupMembers returns the apps of the group of a, or a alone.
func (a *appPlan) groupMembers() []*appPlan {
	if a.group != nil {
		return a.group.apps
	}
	return []*appPlan{a}
}

// groupHolders returns the holders for all mirrors of a group. They are taken from the copy that has the oldest
// holder.
func (p *mirrorPlanner) groupHolders(g *groupPlan) []string {
	if g.holders != nil {
		return g.holders
	}
	since := func(h topology.AppHome) uint64 {
		// The holders of missing data never change, so following them would undo each change for the other copies.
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
	g.holders = append([]string{}, p.preferredHolders(a, first.Home, m)...)
	return g.holders
}

// shouldReplaceHolder reports whether a holder is being removed, or has been off for longer than a reboot takes.
func (p *mirrorPlanner) shouldReplaceHolder(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	return h.Removing || p.draft.isLongLost(a, h, m) && !a.frozen && !p.gate.blocksMoves()
}

// isLongLost reports whether a host has been down for m.LostAfter. If a dead host has not, it requests a decision for
// that time.
func (d *draft) isLongLost(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	if h.obs.Alive {
		return false
	}
	left := max(m.LostAfter.Std()-h.obs.DownFor, a.timeUntilLost(h))
	d.wakeAfter(left)
	return left <= 0
}

// mirrorReserve is the disk space that a mirror's holder leaves free.
const mirrorReserve = 64 << 20

// chooseHolder returns the best additional holder for a mirror, or nil, and reports whether that host has enough free space.
// It prefers, in this order: enough space, restic if backups need it, a host where the copy may run, the holder of the
// set's other mirrors from that home, another value of the spread label, and more free space per mirror.
func (p *mirrorPlanner) chooseHolder(a *appPlan, home topology.Home, taken []string) (best *hostPlan, fits bool) {
	saved := slices.ContainsFunc(a.groupMembers(), (*appPlan).backsUpMirror)
	spread, need := a.Spec.Place.Spread, int64(mirrorReserve)
	for _, h := range a.homesSharingHolders(home) {
		size, _ := dataUsage(p.view.homeHost(&h.Home), h.Key(), h.Checkpoint)
		if _, o := p.view.newestMirror(p.view.app(h.App), h.Home); o.Taken != 0 {
			size = o.Bytes // a mirror's size includes all files, but not the holes of sparse files
		}
		need += size
	}

	var least [7]int
	for _, h := range p.view.hosts {
		if !h.mayHoldMirror() || !a.allowsHolder(h) || h.Name == home.Host || slices.Contains(taken, h.Name) {
			continue
		}
		p.countMirrors()
		score := [7]int{
			countIf(h.obs.Free != 0 && h.obs.Free < need), countIf(saved && !h.obs.Restic),
			countIf(slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return a.fit(h).refused != "" })),
			countIf(!p.setHolders[setHolderKey{a.Set, home.Host, h.Name}]),
			countIf(spread != "" && h.obs.Labels[spread] == p.view.byName[home.Host].obs.Labels[spread]),
			-bits.Len64(uint64(h.obs.Free) / uint64(p.mirrorCounts[h.Name]+1)), p.mirrorCounts[h.Name],
		}
		if best == nil || slices.Compare(score[:], least[:]) < 0 {
			best, least = h, score
		}
	}
	return best, best != nil && least[0] == 0
}

// allowsHolder reports whether a host may hold the app's mirrors: the app trusts the host, and place.holders allows it.
func (a *appPlan) allowsHolder(h *hostPlan) bool {
	return a.trustsHolder(h) && !slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool {
		return len(a.Spec.Place.Holders) > 0 && !slices.Contains(a.Spec.Place.Holders, h.Name)
	})
}

// trustsHolder reports whether a host may hold the app's mirrors. A worker may do so only if the app names it and the
// mirrors are not backed up. The holder makes the backups, so it gets the target's credentials, which open the backups of
// all apps.
func (a *appPlan) trustsHolder(h *hostPlan) bool {
	return !h.Worker || !slices.ContainsFunc(a.groupMembers(), (*appPlan).backsUpMirror) &&
		slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return namesHost(a.Spec, h.Name) })
}

// backsUpMirror reports whether the app's backups are made from its mirror, by the first holder.
func (a *appPlan) backsUpMirror() bool {
	b, saved := a.Spec.Backup()
	return saved && !b.AtHome()
}

// namesHost reports whether an app names a host for its copies or its mirrors.
func namesHost(spec intent.App, host string) bool {
	return slices.Contains(spec.Place.NamedHosts(), host) || slices.Contains(spec.Place.Holders, host)
}

// mayHoldMirror reports whether a host can become a holder.
func (h *hostPlan) mayHoldMirror() bool {
	return h.reporting && h.Drain == topology.DrainNone && h.obs.Disk == "" && h.supportsMirrors()
}

func (h *hostPlan) supportsMirrors() bool { return h.supportsLevel(topology.RetentionLevel) }

// supportsLevel reports whether the host's agent supports the features of a level.
func (h *hostPlan) supportsLevel(level uint) bool { return level+h.obs.LevelsBehind <= topology.Level }

func (p *mirrorPlanner) countMirrors() {
	if p.mirrorCounts != nil {
		return
	}
	p.mirrorCounts, p.setHolders = map[string]int{}, map[setHolderKey]bool{}
	for _, a := range p.view.apps {
		for _, h := range a.Homes {
			for _, x := range h.Holders {
				p.mirrorCounts[x.Host]++
				p.setHolders[setHolderKey{a.Set, h.Host, x.Host}] = a.Set != ""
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

// mirrorOn returns a host's last report on its mirror of a copy; zero if it has none.
func (v *meshView) mirrorOn(host string, a *appPlan, h topology.Home) topology.MirrorObs {
	holder, ok := h.Holder(host)
	if o := v.obs.Hosts[host].Mirrors[topology.CopyKey{App: a.Spec.Name, N: h.N}]; ok && o.ID == holder.ID {
		return o
	}
	return topology.MirrorObs{}
}
