package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// placementEditor checks and applies Place commands.
type placementEditor struct {
	state   *State
	tx      *txn
	leases  *leaseEditor
	homes   *homeEditor
	actions *actionBudgetEditor
}

func (ed *placementEditor) place(c UpdatePlacements) *topology.Rejected {
	if c.Expect != 0 && c.Expect != ed.state.revision {
		return reject(topology.RejectConflict, "place: decided at revision %d, it is now %d; decide again", c.Expect, ed.state.revision)
	}

	oldState := *ed.state
	for _, key := range c.Remove {
		if key.N < 0 || key.N >= intent.MaxCopies || !ed.tx.isPlaced(key) {
			continue // already removed
		}
		p, _ := ed.state.copies.Get(copyKey(key))
		ed.tx.unplace(key)
		if slices.Contains(c.Remember, key) {
			ed.tx.setLastHost(key, p.Host)
		}
		if !ed.returnsAfterDrain(*p) {
			ed.clearStoppedMark(key)
		}
	}

	for _, g := range c.Grant {
		if r := ed.leases.grant(g, c.Put); r != nil {
			return r
		}
	}
	if r := ed.chargeRebalanceBudget(c); r != nil {
		return r
	}
	if r := ed.actions.limitMovesOfFailingCopies(c); r != nil {
		return r
	}
	for _, u := range c.Unfit {
		ed.tx.markUnfit(u)
	}
	if r := ed.homes.relocateDataOfIdleCopies(c.Rehomed); r != nil {
		return r
	}

	before := ed.state.copies
	seen := map[topology.CopyKey]bool{}
	for _, p := range c.Put {
		if seen[p.Key()] {
			return reject(topology.RejectInvalid, "place copy %s: it is placed twice", p.Key())
		}
		seen[p.Key()] = true
		if r := ed.checkPlacement(p); r != nil {
			return r
		}
		if r := ed.leases.checkPlacement(p); r != nil {
			return r
		}
		rehomed := c.dataRelocationFor(p.Key())
		if r := ed.homes.checkPlacement(p, rehomed); r != nil {
			return r
		}
		var r *topology.Rejected
		if p.FilesFrom, r = ed.state.filesFrom(p, rehomed); r != nil {
			return r
		}
		ed.tx.putPlacement(p)
		ed.tx.setLastHost(p.Key(), "")
		ed.homes.recordDataHost(p, rehomed)
	}

	for _, p := range c.Put {
		ed.homes.assignHostToVolumeOwners(p)
	}
	if r := checkGroupsStayTogether(ed.state, &oldState, c); r != nil {
		return r
	}
	return ed.checkCountsAndPorts(before, c.Put)
}

// returnsAfterDrain reports whether a removed copy will be placed again when the drain of its host ends. Such a copy
// keeps its entry in App.StoppedCopies.
func (ed *placementEditor) returnsAfterDrain(p Placement) bool {
	e, ok := ed.state.hosts.Get([]byte(p.Host))
	if !ok || !e.MayStop {
		return false
	}
	app, _ := ed.state.apps.Get([]byte(p.App))
	asked, _ := countCopies(ed.state.copies, p.App)
	return !p.Surge && !app.Spec.PerHost && asked < app.Spec.Copies()
}

func (ed *placementEditor) checkPlacement(p Placement) *topology.Rejected {
	app, ok := ed.state.apps.Get([]byte(p.App))
	if !ok {
		return unknownApp("place", p.App)
	}
	if _, ok := ed.state.hosts.Get([]byte(p.Host)); !ok {
		return reject(topology.RejectUnknown, "place copy %s: there is no host %q", p.Key(), p.Host)
	}
	if _, ok := app.Versions[p.Version]; !ok {
		return reject(topology.RejectUnknown, "place copy %s: app has no version %q", p.Key(), p.Version)
	}

	if p.N < 0 || p.N >= intent.MaxCopies {
		return reject(topology.RejectInvalid, "place copy %s: number is not within 0 and %d", p.Key(), intent.MaxCopies-1)
	}
	if p.Ended != nil && len(p.Ended.Why) > 1024 {
		return reject(topology.RejectInvalid, "place copy %s: reason for its end is longer than 1024 bytes", p.Key())
	}
	if len(p.Leaving) > 1024 {
		return reject(topology.RejectInvalid, "place copy %s: reason to leave is longer than 1024 bytes", p.Key())
	}
	if len(p.Evicted) > 1024 || len(p.EvictedChain) > MaxReason || len(p.EvictedBy) > MaxID {
		return reject(topology.RejectInvalid, "place copy %s: reason to be evicted is longer than 1024 bytes", p.Key())
	}
	if len(p.Goal) > MaxID || p.Departure != nil && len(p.Departure.Host) > MaxID {
		return reject(topology.RejectInvalid, "place copy %s: the name of the target host has %d bytes, the limit is %d", p.Key(), len(p.Goal), MaxID)
	}
	if len(p.Tried) > MaxTried || p.Surge && p.Leaving != "" {
		return reject(topology.RejectInvalid, "place copy %s: a surge copy cannot move, and a copy is tried on at most %d hosts", p.Key(), MaxTried)
	}
	for _, name := range slices.Sorted(maps.Keys(p.Ports)) {
		if port := p.Ports[name]; port < 1 || port > 65535 {
			return reject(topology.RejectInvalid, "place copy %s: port %s cannot be %d", p.Key(), name, port)
		}
	}
	return checkReplacement(p)
}

// checkCountsAndPorts enforces two invariants independently of the planner: no port is assigned twice
// on a host, and no app exceeds its count.
func (ed *placementEditor) checkCountsAndPorts(before radix.Tree[*Placement], put []Placement) *topology.Rejected {
	hosts, apps := map[string]bool{}, map[string]bool{}
	for _, p := range put {
		if !apps[p.App] {
			apps[p.App] = true
			if r := ed.checkCopyCountLimits(before, p.App); r != nil {
				return r
			}
		}
		if !hosts[p.Host] {
			hosts[p.Host] = true
			if r := ed.checkHostPortConflicts(p.Host); r != nil {
				return r
			}
		}
	}
	return nil
}

// checkCopyCountLimits rejects a Place command that raises the number of an app's copies, or of its surge copies, above the limit.
// After its count was lowered, an app may keep the excess copies until they are removed.
func (ed *placementEditor) checkCopyCountLimits(before radix.Tree[*Placement], name string) *topology.Rejected {
	app, _ := ed.state.apps.Get([]byte(name))
	limit := app.maxCopiesWithoutSurge()
	if app.Spec.PerHost {
		limit = ed.state.hosts.Len()
	}

	regular, surge := countCopies(ed.state.copies, name)
	regularBefore, surgeBefore := countCopies(before, name)
	if regular > limit && regular > regularBefore {
		return reject(topology.RejectConflict, "place app %s: it would have %d copies, it asks for %d", name, regular, limit)
	}
	if surgeLimit := app.SurgeLimit(limit); surge > surgeLimit && surge > surgeBefore {
		return reject(topology.RejectConflict, "place app %s: it would have %d surge copies, its update allows %d", name, surge, surgeLimit)
	}
	return nil
}

// countCopies returns the numbers of regular and surge copies of an app.
func countCopies(copies radix.Tree[*Placement], app string) (regular, surge int) {
	for p := range entriesOfAppOrHost(copies, app) {
		if p.Surge {
			surge++
		} else {
			regular++
		}
	}
	return regular, surge
}

func (ed *placementEditor) checkHostPortConflicts(host string) *topology.Rejected {
	taken := map[int]topology.CopyKey{}
	for p := range entriesOfAppOrHost(ed.state.copiesByHost, host) {
		for _, port := range ed.state.hostPorts(*p) {
			if other, ok := taken[port]; ok {
				return reject(topology.RejectConflict, "place copy %s: port %d on %s belongs to %s", p.Key(), port, host, other)
			}
			taken[port] = p.Key()
		}
	}
	return nil
}

// HostPorts returns the ports that a placement occupies on its host. It returns nil if the copy has its own network
// namespace.
func (a *App) HostPorts(p Placement) map[string]int {
	if len(p.Ports) == 0 || !a.Versions[p.Version].Run.HostNetwork() {
		return nil
	}
	return p.Ports
}

// hostPorts returns the sorted port numbers that a placement occupies on its host.
func (s *State) hostPorts(p Placement) []int {
	ports := p.Ports
	if e, ok := s.apps.Get([]byte(p.App)); ok {
		ports = e.HostPorts(p)
	}
	return slices.Sorted(maps.Values(ports))
}

// SameHostVersionAndPorts reports whether two placements of a copy have the same host, version and ports, and neither is leaving.
func (p Placement) SameHostVersionAndPorts(other Placement) bool {
	return p.Host == other.Host && p.Version == other.Version && p.Leaving == "" && other.Leaving == "" && maps.Equal(p.Ports, other.Ports)
}

// WantsCopyStopped reports whether the host must keep a copy stopped: because a user or a reflex stopped it, because it is moving to
// another host, or because its job run is over.
func (a App) WantsCopyStopped(p Placement) bool {
	_, one := slices.BinarySearch(a.StoppedCopies, p.N)
	return a.Stopped || one || p.Leaving != "" || a.IsFinishedJobRun(p) || a.StoppedByRule(p) != ""
}

// clearStoppedMark removes a copy's number from App.StoppedCopies and App.RuleStops, so that a later copy with that number starts.
func (ed *placementEditor) clearStoppedMark(k topology.CopyKey) {
	ed.tx.clearRuleStop(k)
	e, ok := ed.state.apps.Get([]byte(k.App))
	if !ok {
		return
	}
	if left := addOrRemoveSorted(e.StoppedCopies, k.N, false); len(left) != len(e.StoppedCopies) {
		next := e.App
		next.StoppedCopies = left
		ed.tx.setApp(next)
	}
}

// chargeRebalanceBudget enforces the rate limit on rebalancing, independently of the planner. It records each move that the
// command starts, and rejects the command if there are too many. Moves listed in c.Returned have aged out of the limit; only
// the leader tracks their age.
func (ed *placementEditor) chargeRebalanceBudget(c UpdatePlacements) *topology.Rejected {
	begun := 0
	for _, p := range c.Put {
		if old, ok := ed.state.copies.Get(copyKey(p.Key())); p.Relief != nil && p.Relief.Balance && (!ok || old.Relief == nil) {
			begun++
		}
	}
	if begun == 0 {
		return nil
	}

	left := slices.DeleteFunc(slices.Clone(ed.state.rebalanceMoves), func(i uint64) bool { return slices.Contains(c.Returned, i) })
	for range begun {
		left = append(left, ed.tx.index)
	}
	if len(left) > ed.state.rebalance.Moves {
		return reject(topology.RejectConflict, "place: %d rebalancing moves would exceed the budget of %s", len(left), ed.state.rebalance)
	}
	ed.state.rebalanceMoves = left
	return nil
}
