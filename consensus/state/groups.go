package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// ColocationGroup is a set of apps that must run on the same host, because they share volumes or a network namespace, or name
// each other in place.with. The data of all members is on that host. Groups are derived from the apps and are not
// stored.
type ColocationGroup struct {
	Apps []string // sorted
}

// String returns "group a, b", with at most four names.
func (g *ColocationGroup) String() string {
	const most = 4
	if len(g.Apps) > most {
		return fmt.Sprintf("group %s and %d more", strings.Join(g.Apps[:most], ", "), len(g.Apps)-most)
	}
	return "group " + strings.Join(g.Apps, ", ")
}

// ColocationGroup returns the group of an app, or nil. The members of a group get the same pointer.
func (s *State) ColocationGroup(app string) *ColocationGroup { return s.groups[app] }

// ColocatedApps returns the apps that must run on the same host as this app. Until a rollout has succeeded, the needs of the
// older versions count too. Their copies may still be running, or may come back in a rollback.
func (a *App) ColocatedApps() []string {
	names := a.Spec.Partners()
	for _, earlier := range a.olderVersionsDuringRollout() {
		names = append(names, earlier.Partners()...)
	}
	return names
}

// isGrouped reports whether the app's own declaration puts it into a group.
func (a *App) isGrouped() bool {
	return a.Spec.Grouped() || slices.ContainsFunc(a.olderVersionsDuringRollout(), intent.App.Grouped)
}

// olderVersionsDuringRollout returns the older specs that copies may still run until the current rollout succeeds. These are
// the last stable version and any versions applied since.
func (a *App) olderVersionsDuringRollout() (list []intent.App) {
	if a.Stable == a.Version {
		return nil
	}

	versions := []string{a.Stable}
	for _, h := range slices.Backward(a.History) {
		if h.Version == a.Stable {
			break
		}
		versions = append(versions, h.Version)
	}

	for _, version := range versions {
		if spec, ok := a.Versions[version]; ok && version != a.Version {
			spec.Place = intent.Place{} // placement rules are not versioned, so only the current ones count
			list = append(list, spec)
		}
	}
	return list
}

// findGroups works out which apps must run on the same host. The result maps the name of each such app to its group. It is
// nil if no app has that constraint.
func (s *State) findGroups() (groups map[string]*ColocationGroup) {
	partners := map[string][]string{}
	for e := range radix.Values(s.apps) {
		if !e.isGrouped() || e.Spec.PerHost {
			continue
		}
		names := slices.DeleteFunc(e.ColocatedApps(), func(name string) bool {
			other, ok := s.apps.Get([]byte(name))
			return !ok || other.Set != e.Set || other.Spec.PerHost
		})
		partners[e.Spec.Name] = names
		for _, name := range names {
			partners[name] = append(partners[name], e.Spec.Name)
		}
	}

	for _, apps := range syntax.Groups(partners) {
		if groups == nil {
			groups = make(map[string]*ColocationGroup, len(partners))
		}
		g := &ColocationGroup{Apps: apps}
		for _, name := range apps {
			groups[name] = g
		}
	}
	return groups
}

// updateAppGroups recomputes which apps must run on the same host, when the transaction may have affected that. Such apps
// can mount each other's volumes. So when one app's volumes or data change, its old and new host also get fresh assignments.
func (t *txn) updateAppGroups(before *State) {
	for name := range t.changedApps { // order does not matter
		oldApp, _ := before.apps.Get([]byte(name))
		newApp, _ := t.state.apps.Get([]byte(name))
		if mayChangeGroups(oldApp, newApp, len(before.groups) > 0) {
			t.state.groups = t.state.findGroups()
			break
		}
	}

	if len(before.groups) == 0 {
		return
	}
	for _, names := range []map[string]bool{t.changedApps, t.changedHomes} {
		for name := range names { // order does not matter
			if before.groups[name] == nil {
				continue
			}
			if was, is := before.sharedVolumeStateOf(name), t.state.sharedVolumeStateOf(name); was != is {
				t.changedHosts[was.host], t.changedHosts[is.host] = true, true
			}
		}
	}
}

// mayChangeGroups reports whether a change to one app can affect which apps must share a host. The old entry is nil for a
// created app, and the new entry is nil for a deleted one.
func mayChangeGroups(oldApp, newApp *AppEntry, hadGroups bool) bool {
	switch {
	case oldApp == newApp:
		return false
	case oldApp == nil || newApp == nil:
		return hadGroups || cmp.Or(oldApp, newApp).isGrouped()
	case oldApp.Set != newApp.Set || oldApp.Spec.PerHost != newApp.Spec.PerHost:
		return hadGroups || newApp.isGrouped()
	}
	return oldApp.isGrouped() != newApp.isGrouped() || newApp.isGrouped() && !slices.Equal(oldApp.ColocatedApps(), newApp.ColocatedApps())
}

// sharedVolumeState is what a host needs to know to mount an app's volumes into other copies. It is comparable with ==, so
// that changes are easy to detect.
type sharedVolumeState struct {
	host, volumes string
	data          Data
	checkpoint    Checkpoint
}

func (s *State) sharedVolumeStateOf(name string) sharedVolumeState {
	a, _ := s.App(name)
	h, _ := a.DataLocation(0)
	shared := sharedVolumeState{host: h.Host, volumes: a.Set, data: h.Data, checkpoint: h.Checkpoint}
	for _, v := range a.Spec.OwnVolumes() {
		shared.volumes += fmt.Sprint(" ", v, a.Spec.VolumeDir(v), a.Spec.Volumes[v].Shared)
	}
	return shared
}

// CopyDataLocation is the location of a copy's data, together with the name of the copy's app.
type CopyDataLocation struct {
	App string
	Home
}

// Key names the copy.
func (l CopyDataLocation) Key() topology.CopyKey { return topology.CopyKey{App: l.App, N: l.N} }

// DataLocationsOf returns where each copy in a group of apps has its data, sorted by app and copy number.
func (s *State) DataLocationsOf(g *ColocationGroup) (list []CopyDataLocation) {
	for _, name := range g.Apps {
		if e, ok := s.apps.Get([]byte(name)); ok {
			for _, h := range e.Homes {
				list = append(list, CopyDataLocation{name, h})
			}
		}
	}
	return list
}

// TransfersOf returns the transfers of all members of a group, by app and number.
func (s *State) TransfersOf(g *ColocationGroup) (list []AppTransfer) {
	if s.transfers.Len() == 0 {
		return nil
	}
	for _, name := range g.Apps {
		for x := range entriesOfAppOrHost(s.transfers, name) {
			list = append(list, *x)
		}
	}
	return list
}

// copiesOf returns the placements of all members of a group, except finished runs.
func (s *State) copiesOf(g *ColocationGroup) (list []Placement) {
	for _, name := range g.Apps {
		e, _ := s.apps.Get([]byte(name))
		for p := range entriesOfAppOrHost(s.copies, name) {
			if !e.IsFinishedJobRun(*p) {
				list = append(list, *p)
			}
		}
	}
	return list
}

// checkGroups validates changed declarations of apps that must share a host. A command must not remove a volume or network
// namespace that another app still uses. Nor may it force apps onto one host while their data is on different hosts.
func checkGroups(t *txn, before *State, c Command) *topology.Rejected {
	if len(before.groups)+len(t.state.groups) == 0 || c.Place != nil {
		return nil
	}

	var apps []string
	seen := map[*ColocationGroup]bool{nil: true}
	for _, name := range slices.Sorted(maps.Keys(t.changedApps)) {
		groups := []*ColocationGroup{before.groups[name], t.state.groups[name]}
		if seen[groups[0]] && seen[groups[1]] {
			continue
		}
		oldApp, _ := before.App(name)
		if newApp, _ := t.state.App(name); oldApp.Set == newApp.Set && sameEncoding(oldApp.Spec, newApp.Spec) {
			continue
		}
		for _, g := range groups {
			if !seen[g] {
				seen[g], apps = true, append(apps, g.Apps...)
			}
		}
	}

	// Check every member of the groups that the changed apps were in or are in now.
	clear(seen)
	for _, name := range apps {
		e, ok := t.state.apps.Get([]byte(name))
		if !ok {
			continue
		}
		why := t.state.explainInvalidSharing(e, before)
		if why == "" && c.DeleteApp != nil && e.needsAppUntilRolloutEnds(c.DeleteApp.Name) {
			why = fmt.Sprintf("app %s uses it until its rollout has ended; wait for that (ganglion status %[1]s)", name)
		}
		if g := t.state.groups[name]; why == "" && g != nil && !seen[g] {
			seen[g], why = true, t.state.explainDataOnSeveralHosts(g, before)
		}
		if why != "" {
			return reject(topology.RejectConflict, "%s: %s", describeOperation(c), why)
		}
	}
	return nil
}

// describeOperation describes a command that changes declarations, for the beginning of a rejection message.
func describeOperation(c Command) string {
	switch {
	case c.DeleteApp != nil:
		return "delete app " + c.DeleteApp.Name
	case c.Rollback != nil:
		return "roll back app " + c.Rollback.App
	case c.SetRollout != nil:
		return "roll back app " + c.SetRollout.App
	case c.Restore != nil:
		return "restore"
	}
	return "apply"
}

// needsAppUntilRolloutEnds reports whether this app depends on another app only until its rollout has finished. That is the
// case if an old version must share a host with the other app, but the new version need not.
func (a *App) needsAppUntilRolloutEnds(otherApp string) bool {
	return slices.Contains(a.ColocatedApps(), otherApp) && !slices.Contains(a.Spec.Partners(), otherApp)
}

// explainInvalidSharing returns why an app cannot use the volume or network namespace of another app, or "" if it can. A
// dangling name in place.with is deliberately allowed. If apps A and B name each other, deleting either one first leaves
// such a name behind.
func (s *State) explainInvalidSharing(e *AppEntry, before *State) string {
	name := e.Spec.Name
	lacks := func(app, resource, remedy string) string {
		if _, had := before.App(app); !had {
			return fmt.Sprintf("app %s needs %s of app %s, which is not declared; apply %[3]s first", name, resource, app)
		}
		return fmt.Sprintf("app %s needs %s of app %s; %s", name, resource, app, remedy)
	}

	gone := "delete " + name + " first, or remove both with apply --prune"
	for _, volume := range slices.Sorted(maps.Keys(e.Spec.Volumes)) {
		app, ownerVolume, borrowed := e.Spec.Volumes[volume].Lender(volume)
		if !borrowed {
			continue
		}
		switch lender, ok := s.App(app); {
		case !ok:
			return lacks(app, fmt.Sprintf("volume %q", ownerVolume), gone)
		case !lender.Spec.Volumes[ownerVolume].Shared:
			return lacks(app, fmt.Sprintf("volume %q", ownerVolume), "keep that volume with shared = true, or change both apps in one apply")
		}
	}

	if app := e.Spec.Run.NetworkApp(); app != "" {
		switch owner, ok := s.App(app); {
		case !ok:
			return lacks(app, "the network namespace", gone)
		case owner.Spec.Run.HostNetwork() || owner.Spec.Run.NetworkApp() != "":
			return lacks(app, "the network namespace", "keep network = \"own\" there, or change both apps in one apply")
		}
	}

	for _, app := range e.Spec.Partners() {
		if other, ok := s.App(app); ok && other.Set != e.Set {
			return fmt.Sprintf("app %s is in %s and app %s in %s, but a group belongs to one set; apply both with the same --set",
				name, describeAppSet(e.Set), app, describeAppSet(other.Set))
		}
	}
	return ""
}

func describeAppSet(setName string) string {
	if setName == "" {
		return "no set"
	}
	return fmt.Sprintf("set %q", setName)
}

// explainDataOnSeveralHosts returns a message if the members of a group have their data on different hosts, or will have after a
// move. The message lists the commands that bring the data together. It is "" if there is no such problem.
func (s *State) explainDataOnSeveralHosts(g *ColocationGroup, before *State) string {
	homes := s.DataLocationsOf(g)
	if len(homes) == 0 {
		return ""
	}
	// Pick the copy whose data stays; the user must move the others to its host. Prefer a copy whose host is still
	// in the mesh. Next prefer a copy of a new app, which cannot be moved yet. Last, prefer the copy with the most data.
	stays := slices.MaxFunc(homes, func(x, y CopyDataLocation) int {
		rank := func(h CopyDataLocation) (n int) {
			if _, ok := before.App(h.App); !ok {
				n++
			}
			if !s.DataHostIsGone(h.Home) {
				n += 2
			}
			return n
		}
		return cmp.Or(cmp.Compare(rank(x), rank(y)), cmp.Compare(x.Checkpoint.Bytes, y.Checkpoint.Bytes))
	})

	var moves []string
	advised := map[*ColocationGroup]bool{}
	for _, h := range homes {
		oldGroup := before.groups[h.App]
		if s.dataIsOnSameHost(h.Home, stays.Home) || oldGroup != nil && advised[oldGroup] {
			continue
		}
		advised[oldGroup] = true
		move := fmt.Sprintf("ganglion move %s %s", h.Key(), stays.Host)
		if _, placed := before.Placement(h.Key()); s.DataHostIsGone(h.Home) || !placed && oldGroup == nil {
			move = fmt.Sprintf("ganglion why %s, which lists the ways to start %s without %s; start it on %s", h.App, h.Key(), h.Host, stays.Host)
		}
		moves = append(moves, move)
	}
	if len(moves) > 0 {
		return fmt.Sprintf("%s must run on one host, but has data on several; first run: %s", g, strings.Join(moves[:min(len(moves), 8)], "; "))
	}

	for _, x := range s.TransfersOf(g) {
		oldGroup := before.groups[x.App]
		joins := func(h CopyDataLocation) bool {
			return h.App != x.App && (oldGroup == nil || before.groups[h.App] != oldGroup)
		}
		if i := slices.IndexFunc(homes, joins); i >= 0 {
			return fmt.Sprintf("app %s would join app %s, which moves to host %s; wait until that move has ended", homes[i].App, x.App, x.To)
		}
	}
	return ""
}

// dataIsOnSameHost reports whether two copies have their data on the same host. All hosts that have left the mesh count as one,
// because their data is lost in any case.
func (s *State) dataIsOnSameHost(x, y Home) bool {
	return x.Host == y.Host && x.HostID == y.HostID || s.DataHostIsGone(x) && s.DataHostIsGone(y)
}

// checkGroupsStayTogether rejects a Place command that would split a group, independently of the planner. All data of a
// group must stay on one host, and copies may start only there. A group without data must not spread to a further host.
func checkGroupsStayTogether(s, before *State, c UpdatePlacements) *topology.Rejected {
	if len(s.groups) == 0 {
		return nil
	}

	var groups []*ColocationGroup
	starts := map[*ColocationGroup][]Placement{}
	note := func(app string, p ...Placement) {
		if g := s.groups[app]; g != nil {
			if _, ok := starts[g]; !ok {
				groups = append(groups, g)
			}
			starts[g] = append(starts[g], p...)
		}
	}
	for _, p := range c.Put {
		note(p.App, p)
	}
	for _, r := range c.Rehomed {
		note(r.Copy.App)
	}

	for _, g := range groups {
		if why := s.explainGroupSplit(g, before, starts[g]); why != "" {
			return reject(topology.RejectConflict, "place %s: %s; decide again", g, why)
		}
	}
	return nil
}

func (s *State) explainGroupSplit(g *ColocationGroup, before *State, put []Placement) string {
	homes, copies := s.DataLocationsOf(g), s.copiesOf(g)
	if len(homes) == 0 {
		hosts := map[string]bool{}
		for _, p := range before.copiesOf(g) {
			hosts[p.Host] = true
		}
		spread := slices.ContainsFunc(copies, func(p Placement) bool { return p.Host != copies[0].Host })
		if i := slices.IndexFunc(put, func(p Placement) bool { return !hosts[p.Host] }); spread && i >= 0 {
			return fmt.Sprintf("%s would run on host %s without the others", put[i].Key(), put[i].Host)
		}
		return ""
	}

	split := func(s *State, homes []CopyDataLocation) bool {
		return slices.ContainsFunc(homes, func(h CopyDataLocation) bool { return !s.dataIsOnSameHost(h.Home, homes[0].Home) })
	}
	oldHomes := before.DataLocationsOf(g)
	// Tolerate data that was on several hosts already, as can happen after a recovery from quorum loss.
	if split(s, homes) && !split(before, oldHomes) {
		return "its data would be on several hosts"
	}
	if len(oldHomes) > 0 && !s.dataIsOnSameHost(oldHomes[0].Home, homes[0].Home) {
		if i := slices.IndexFunc(copies, func(p Placement) bool { return p.Host != homes[0].Host }); i >= 0 {
			return fmt.Sprintf("%s would stay on host %s without the data", copies[i].Key(), copies[i].Host)
		}
	}

	final := slices.ContainsFunc(s.TransfersOf(g), func(x AppTransfer) bool {
		app, _ := s.App(x.App)
		h, _ := app.DataLocation(x.N)
		return x.Final && h.Host == x.From
	})
	for _, p := range put {
		p, _ = s.Placement(p.Key())
		host, _ := s.Host(p.Host)
		old, _ := before.Placement(p.Key())
		switch {
		case !homes[0].IsOn(host) && (old.Host != p.Host || old.Version != p.Version):
			return fmt.Sprintf("%s would run on host %s, and the data is on %s", p.Key(), p.Host, homes[0].Host)
		case final && !p.Stopped:
			return fmt.Sprintf("%s would run during the last pass of a move", p.Key())
		}
	}
	return ""
}
