package planner

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// mirrorPlanner chooses the holders of mirrors.
type mirrorPlanner struct {
	view  *meshView
	gate  *failureGate
	draft *draft

	held map[string]int // mirrors by host; nil until a holder is chosen
}

// plan gives each copy of an app its holders. It changes nothing while a copy's home is away,
// because a mirror may then be all that is left of the data.
func (p *mirrorPlanner) plan(a *appPlan) {
	m, ok := a.Spec.Mirror()
	if !ok || a.groupMoves() {
		return
	}
	for _, h := range a.Homes {
		key := topology.CopyKey{App: a.Spec.Name, N: h.N}
		_, moves := p.view.state.Transfer(key)
		if home := p.view.homeHost(&h); home == nil || !home.fresh || moves || h.Checkpoint.Missing != "" || len(p.draft.mirrors) >= maxOps {
			continue
		}
		hosts := p.holders(a, h, m)
		if !slices.EqualFunc(hosts, h.Holders, func(host string, x topology.Holder) bool { return host == x.Host }) {
			p.draft.mirrors = append(p.draft.mirrors, topology.Command{SetHolders: &topology.SetHolders{Copy: key, Data: h.Data.ID, Hosts: hosts}})
		}
	}
}

// holders returns the hosts that are to hold the mirrors of a copy. A holder that is replaced stays
// at the end of the list until the others have whole mirrors.
func (p *mirrorPlanner) holders(a *appPlan, h topology.Home, m intent.Mirror) []string {
	var sound, spare []string
	if a.group != nil {
		sound = slices.Clone(p.groupHolders(a.group))
	} else {
		sound = p.soundHolders(a, h, m)
	}
	for _, x := range h.Holders {
		if !slices.Contains(sound, x.Host) && a.trusts(p.view.byName[x.Host]) {
			spare = append(spare, x.Host)
		}
	}
	isHome := func(host string) bool { return host == h.Host }
	switch {
	case len(sound) == 0 && a.savesMirror() && !p.view.byName[h.Host].Worker: // restic needs a mirror, so the home holds one
		sound, spare = []string{h.Host}, slices.DeleteFunc(spare, isHome)
	case slices.ContainsFunc(sound, func(host string) bool { return p.view.mirrorOn(host, a, h).Taken == 0 }):
		spare = slices.DeleteFunc(spare, func(host string) bool { // a copy that has never run gets no whole mirror
			held := p.view.mirrorOn(host, a, h)
			return h.Checkpoint.Filled == "" && held.ID != 0 && held.Taken == 0
		})
	case len(sound) >= m.Hosts:
		spare = nil
	default:
		spare = slices.DeleteFunc(spare, isHome)
	}
	all := append(sound, spare...)
	return all[:min(len(all), topology.MaxHolders)]
}

// soundHolders returns the holders of a copy that stay, and new ones up to the declared number. A
// host without room is the last choice: it reports why there is no mirror.
func (p *mirrorPlanner) soundHolders(a *appPlan, h topology.Home, m intent.Mirror) (sound []string) {
	var taken, full []string
	for _, x := range h.Holders {
		host := p.view.byName[x.Host]
		switch taken = append(taken, x.Host); {
		case x.Host == h.Host, !a.admits(host), p.toReplace(a, host, m):
		case host.obs.Disk != "" || slices.ContainsFunc(a.together(h), func(o topology.AppHome) bool { return p.view.mirrorOn(x.Host, p.view.app(o.App), o.Home).Full }):
			full = append(full, x.Host)
		default:
			sound = append(sound, x.Host)
		}
	}
	for len(sound) < m.Hosts {
		next, fits := p.choose(a, h, slices.Concat(sound, taken))
		switch {
		case len(full) > 0 && (!fits || a.frozen):
			sound, full = append(sound, full[0]), full[1:]
		case next == nil:
			return sound
		default:
			sound = append(sound, next.Name)
			p.held[next.Name]++
		}
	}
	return sound[:m.Hosts]
}

// together returns the homes that have the same holders as h.
func (a *appPlan) together(h topology.Home) []topology.AppHome {
	if a.group != nil {
		return a.group.homes
	}
	return []topology.AppHome{{App: a.Spec.Name, Home: h}}
}

// members returns the apps of the group of a, or a alone.
func (a *appPlan) members() []*appPlan {
	if a.group != nil {
		return a.group.apps
	}
	return []*appPlan{a}
}

// groupHolders returns the holders of all mirrors of a group: those of the copy with the oldest holder.
func (p *mirrorPlanner) groupHolders(g *groupPlan) []string {
	if g.holders != nil {
		return g.holders
	}
	since := func(h topology.AppHome) uint64 {
		// The holders of missing data do not change, so they would undo each change of the others.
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
	g.holders = append([]string{}, p.soundHolders(a, first.Home, m)...)
	return g.holders
}

// toReplace reports whether a holder is being removed, or has been off for longer than a reboot takes.
func (p *mirrorPlanner) toReplace(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	return h.Removing || p.draft.longLost(a, h, m) && !a.frozen && !p.gate.blocks()
}

// longLost reports whether a host has been off for m.LostAfter, and else requests a decision for then.
func (d *draft) longLost(a *appPlan, h *hostPlan, m intent.Mirror) bool {
	if h.obs.Alive {
		return false
	}
	left := max(m.LostAfter.Std()-h.obs.DownFor, a.lostIn(h))
	d.wake(left)
	return left <= 0
}

// mirrorReserve is the room that a holder leaves free.
const mirrorReserve = 64 << 20

// choose returns the best further holder, or nil, and reports whether it has room. After room it prefers
// restic if that is needed, a host where the copy may run, another value of the spread label, and
// much free space for each mirror.
func (p *mirrorPlanner) choose(a *appPlan, home topology.Home, taken []string) (best *hostPlan, fits bool) {
	saved := slices.ContainsFunc(a.members(), (*appPlan).savesMirror)
	spread, need := a.Spec.Place.Spread, int64(mirrorReserve)
	for _, h := range a.together(home) {
		size, _ := dataUsage(p.view.homeHost(&h.Home), h.Key(), h.Checkpoint)
		if _, o := p.view.newestMirror(p.view.app(h.App), h.Home); o.Taken != 0 {
			size = o.Bytes // it counts all files, and no holes
		}
		need += size
	}
	var least [6]int
	for _, h := range p.view.hosts {
		if !h.mayHold() || !a.admits(h) || h.Name == home.Host || slices.Contains(taken, h.Name) {
			continue
		}
		p.countMirrors()
		score := [6]int{
			one(h.obs.Free != 0 && h.obs.Free < need), one(saved && !h.obs.Restic),
			one(slices.ContainsFunc(a.members(), func(a *appPlan) bool { return a.fit(h).refused != "" })),
			one(spread != "" && h.obs.Labels[spread] == p.view.byName[home.Host].obs.Labels[spread]),
			-bits.Len64(uint64(h.obs.Free) / uint64(p.held[h.Name]+1)), p.held[h.Name],
		}
		if best == nil || slices.Compare(score[:], least[:]) < 0 {
			best, least = h, score
		}
	}
	return best, best != nil && least[0] == 0
}

// admits reports whether the app trusts a host, and place.holders allows it.
func (a *appPlan) admits(h *hostPlan) bool {
	return a.trusts(h) && !slices.ContainsFunc(a.members(), func(a *appPlan) bool {
		return len(a.Spec.Place.Holders) > 0 && !slices.Contains(a.Spec.Place.Holders, h.Name)
	})
}

// trusts reports whether a host may hold the app's mirrors. A worker must be named by the app, and
// never makes backups: the credentials of a target open those of all apps.
func (a *appPlan) trusts(h *hostPlan) bool {
	return !h.Worker || !slices.ContainsFunc(a.members(), (*appPlan).savesMirror) &&
		slices.ContainsFunc(a.members(), func(a *appPlan) bool { return names(a.Spec, h.Name) })
}

// savesMirror reports whether the app has backups that the first holder makes.
func (a *appPlan) savesMirror() bool {
	b, saved := a.Spec.Backup()
	return saved && !b.AtHome()
}

// names reports whether an app names a host for its copies or its mirrors.
func names(spec intent.App, host string) bool {
	return slices.Contains(spec.Place.NamedHosts(), host) || slices.Contains(spec.Place.Holders, host)
}

// mayHold reports whether a host can become a holder.
func (h *hostPlan) mayHold() bool {
	return h.fresh && h.Drain == topology.DrainNone && h.obs.Disk == "" && h.knowsMirrors()
}

func (h *hostPlan) knowsMirrors() bool { return h.knows(topology.RetentionLevel) }

func (h *hostPlan) knows(level uint) bool { return level+h.obs.LevelsBehind <= topology.Level }

func (p *mirrorPlanner) countMirrors() {
	if p.held != nil {
		return
	}
	p.held = map[string]int{}
	for _, a := range p.view.apps {
		for _, h := range a.Homes {
			for _, x := range h.Holders {
				p.held[x.Host]++
			}
		}
	}
}

func one(yes bool) int {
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
