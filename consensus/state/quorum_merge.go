package state

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// quorumRecoveryMerger updates a state during a quorum recovery, from assignments that are newer than the surviving log.
// Adopted placements keep their generations, so their copies keep running.
type quorumRecoveryMerger struct {
	*commandDispatcher
	logState       *State      // the state built from the surviving log, before the recovery
	newerSurvivors []Survivor  // hosts whose assignments may be newer than the log, the newest last
	dropped        []Placement // outdated placements: the log has them, but their worker hosts say that they are gone
	adoptions      []topology.Adoption
}

func (m *quorumRecoveryMerger) recordAdoption(kind topology.AdoptionKind, name, host string) {
	if x := (topology.Adoption{Kind: kind, Name: name, Host: host}); !slices.Contains(m.adoptions, x) {
		m.adoptions = append(m.adoptions, x)
	}
}

func (m *quorumRecoveryMerger) adoptAll(c QuorumRecovery) *topology.Rejected {
	if r := m.adoptMembership(c.Survivors); r != nil {
		return r
	}
	m.adoptServiceIPs(c.Survivors)
	m.adoptNetwork(c.Survivors)

	for _, h := range m.newerSurvivors {
		m.adoptSecretRefs(h.Assignments.Secrets)
		m.adoptDrainState(h)
	}

	m.adoptCopies()
	for _, p := range m.dropped {
		if now, _ := m.state.Placement(p.Key()); now.Host == p.Host {
			m.unplaceDepartedCopy(p)
		}
	}

	for _, h := range m.newerSurvivors {
		m.adoptMirrors(h)
	}
	for _, h := range c.Survivors {
		m.finishFullyCopiedMoves(h, c.Lost)
	}
	if len(m.newerSurvivors) > 0 {
		m.adoptSensesAndRules(m.newerSurvivors[len(m.newerSurvivors)-1].Assignments)
	}
	return nil
}

// adoptMembership adopts the hosts that were removed or have joined. Removals come first, because a new host may have
// taken the name of a removed one.
func (m *quorumRecoveryMerger) adoptMembership(survivors []Survivor) *topology.Rejected {
	revoked := map[string]bool{}
	for _, h := range m.newerSurvivors {
		for _, id := range h.Assignments.Revoked {
			_, known := m.state.Revoked(id)
			revoked[id] = !known
		}
	}

	for _, h := range m.state.Hosts() {
		if revoked[h.ID] {
			delete(revoked, h.ID)
			if r := m.hosts.remove(RemoveHost{Name: h.Name, ID: h.ID}); r != nil {
				return r
			}
			m.recordAdoption(topology.AdoptedRemoval, h.Name, "")
		}
	}

	for _, id := range slices.Sorted(maps.Keys(revoked)) {
		if revoked[id] {
			m.hosts.revokeIdentity(Revocation{ID: id, Index: m.tx.index})
		}
	}

	for _, h := range survivors {
		if _, gone := m.state.Revoked(h.ID); gone {
			continue
		}
		if _, known := m.state.Host(h.Name); !known {
			m.recordAdoption(topology.AdoptedHost, h.Name, "")
		}
		if r := m.hosts.enrol(EnrolHost{Name: h.Name, ID: h.ID, Worker: h.Worker}); r != nil {
			return r
		}
	}
	m.newerSurvivors = slices.DeleteFunc(m.newerSurvivors, func(h Survivor) bool { _, gone := m.state.Revoked(h.ID); return gone })
	return nil
}

func (m *quorumRecoveryMerger) adoptDrainState(h Survivor) {
	e, _ := m.state.hosts.Get([]byte(h.Name))
	if next := *e; next.Drain != h.Assignments.Drain {
		next.Drain, next.Removing, next.MayStop = h.Assignments.Drain, h.Assignments.Removing, false
		m.state.hosts = insert(m.state.hosts, h.Name, &next)
	}
}

// adoptServiceIPs recovers the apps' service IPs from the surviving hosts. These IPs are allocated consecutively, and the
// state allows no gaps. So an IP that no host knows of is reserved under a dummy app name.
func (m *quorumRecoveryMerger) adoptServiceIPs(survivingHosts []Survivor) {
	bySlot, last := map[int]Service{}, 0
	for _, h := range survivingHosts {
		for _, x := range h.Services {
			if x.Slot <= serviceAddressCount(m.state.Services().Range()) {
				bySlot[x.Slot], last = x, max(last, x.Slot)
			}
		}
	}

	for slot := m.state.services.Len() + 1; slot <= last; slot++ {
		x, listed := bySlot[slot]
		if _, taken := m.state.Services().Of(x.App); taken || !listed {
			x = Service{App: "#" + strconv.Itoa(slot), Slot: slot}
		}
		m.state.services = insert(m.state.services, x.App, &x)
	}
}

// adoptSecretRefs registers the secret versions that hosts use but the remaining log lacks. Only the version number and id
// can be recovered, not the content. Hosts that already have the content can keep using it, but no other host can fetch it.
func (m *quorumRecoveryMerger) adoptSecretRefs(refs []SecretRef) {
	for _, ref := range refs {
		if m.state.secrets.hasValue(ref) || IsInternalSecret(ref.Name) { // already known, or managed by the mesh: the leader reissues lost certificates
			continue
		}
		x, _ := m.state.secrets.Get(ref.Name)
		x.Values = slices.DeleteFunc(slices.Clone(x.Values), func(v SecretValue) bool { return v.Version == ref.Version })
		x.Values = append(x.Values, SecretValue{Version: ref.Version, ID: ref.ID})
		slices.SortFunc(x.Values, func(a, b SecretValue) int { return cmp.Compare(a.Version, b.Version) })
		x.Name, x.Current, x.Last = ref.Name, max(x.Current, ref.Version), max(x.Last, ref.Version)
		m.state.secrets.tree = insert(m.state.secrets.tree, x.Name, &x)
	}
}

// adoptCopies adopts the copies in the survivors' assignments, with their apps. If two hosts claim the same copy, the
// host with the newer assignments wins.
func (m *quorumRecoveryMerger) adoptCopies() {
	assigned, declared := map[topology.CopyKey]Assignment{}, map[string]Assignment{}
	for _, h := range m.newerSurvivors {
		for _, a := range h.Assignments.Assignments {
			a.Placement.Host = h.Name
			assigned[a.Placement.Key()], declared[a.Placement.App] = a, a
		}
	}

	for _, h := range m.newerSurvivors {
		for _, p := range m.state.PlacementsOn(h.Name) {
			if _, ok := assigned[p.Key()]; !ok {
				m.unplaceDepartedCopy(p)
			}
		}
	}

	byAge := slices.SortedFunc(maps.Values(assigned), func(a, b Assignment) int {
		return cmp.Or(cmp.Compare(a.Placement.Generation, b.Placement.Generation), CompareKeys(a.Placement.Key(), b.Placement.Key()))
	})
	for _, a := range byAge {
		if last := declared[a.Placement.App]; a.Created == last.Created { // skip copies of a deleted app that had the same name
			m.adoptApp(a, last.Spec)
			m.adoptPlacement(a)
		}
	}
}

// unplaceDepartedCopy removes a placement that is in the remaining log but that its host has since given up. A copy with
// volumes is also marked as stopped. It may have moved to one of the lost hosts and written newer data there, so it must not
// restart on its old files.
func (m *quorumRecoveryMerger) unplaceDepartedCopy(p Placement) {
	m.tx.unplace(p.Key())
	if app, _ := m.state.App(p.App); app.KeepsData() {
		app.StoppedCopies = addOrRemoveSorted(app.StoppedCopies, p.N, true)
		m.tx.setApp(app)
		m.recordAdoption(topology.AdoptedLeft, p.Key().String(), p.Host)
	}
}

// adoptApp creates or updates an app from a copy that a surviving host runs. Unversioned settings, such as the update
// policy, come from the second argument, the newest spec that any host has.
func (m *quorumRecoveryMerger) adoptApp(a Assignment, latestSpec intent.App) {
	p := a.Placement
	if old, ok := m.state.App(p.App); ok && old.Created < a.Created {
		m.apps.dropApp(p.App)
	}
	app, known := m.state.App(p.App)
	if !known {
		m.declareApp(a.Spec, p.Version, a.Created)
		m.recordAdoption(topology.AdoptedApp, p.App, "")
		app, _ = m.state.App(p.App)
	}

	withPlace := func(spec intent.App) intent.App {
		if spec.Place = app.Spec.Place; spec.Kind() == app.Spec.Kind() {
			spec.Count = cmp.Or(spec.Count, app.Spec.Count)
		}
		return spec
	}
	version, versionSpec := app.Version, app.Spec
	if logged, _ := m.logState.Placement(p.Key()); logged.Generation != p.Generation { // the most recently started copy determines the app's version
		version, versionSpec = p.Version, a.Spec
	}
	declared := App{Spec: latestSpec, Versions: map[string]intent.App{version: versionSpec}}.specForHost(version)
	if version != app.Version || !sameEncoding(declared, app.specForHost(version)) {
		m.apps.putApp(withPlace(declared), PutIntents{Versions: map[string]string{p.App: version}})
		if was, ok := m.logState.App(p.App); ok && was.Created == a.Created {
			m.recordAdoption(topology.AdoptedChange, p.App, "")
		}
	}

	app, _ = m.state.App(p.App)
	if _, ok := app.Versions[p.Version]; !ok {
		app.Versions = maps.Clone(app.Versions)
		app.Versions[p.Version] = withPlace(a.Spec)
		m.tx.setApp(app)
	}
}

// declareApp adds an app to the state. created is the log index of its original declaration.
func (m *quorumRecoveryMerger) declareApp(spec intent.App, version string, created uint64) {
	spec = intent.Intents{Apps: []intent.App{spec}}.Normalize().Apps[0]
	m.apps.putApp(spec, PutIntents{Versions: map[string]string{spec.Name: version}})
	app, _ := m.state.App(spec.Name)
	// Keep the original creation index. With a newer one, hosts would assume that the app was deleted and recreated, and
	// would delete its files.
	app.Created = created
	m.tx.setApp(app)
}

// adoptPlacement records a copy's placement and the location of its data, exactly as a surviving host reports them.
func (m *quorumRecoveryMerger) adoptPlacement(a Assignment) {
	p := a.Placement
	app, _ := m.state.App(p.App)
	host, _ := m.state.Host(p.Host)
	if home, _ := app.DataLocation(p.N); a.Data.ID != 0 {
		if !home.IsOn(host) || home.Data != a.Data {
			home = Home{N: p.N, Host: host.Name, HostID: host.ID, Data: a.Data, Holders: home.holdersExcept(host.Name)}
		}
		home.Checkpoint = a.Checkpoint
		app.Homes = app.withHome(home)
		m.tx.setApp(app)
	}

	old, wasPlaced := m.state.Placement(p.Key())
	if wasPlaced && old.Host == p.Host && old.Generation == p.Generation && old.Stopped == p.Stopped {
		return
	}
	switch {
	case app.IsJob():
		app.Job = app.rebuildJobFromPlacement(p)
	case p.Leaving == "":
		app.Stopped, app.StoppedCopies = app.Stopped && p.Stopped, addOrRemoveSorted(app.StoppedCopies, p.N, p.Stopped)
	}

	m.tx.setApp(app)
	if !wasPlaced || old.Host != p.Host {
		m.tx.unplace(p.Key())
		m.recordAdoption(topology.AdoptedCopy, p.Key().String(), p.Host)
	}
	m.tx.storePlacement(p)
}

// rebuildJobFromPlacement reconstructs a job's latest run from the placement that a surviving host reports. If the run has already
// ended, its outcome is unknown, and it is not repeated automatically.
func (a App) rebuildJobFromPlacement(p Placement) Job {
	job := a.Job
	if !job.Active() || job.Run.Version != p.Version {
		job.Run = Run{Index: p.Generation - 1, Version: p.Version}
	}
	if p.Stopped {
		job.Run.Outcome, job.Run.Why, job.Run.Host = topology.RunStopped, "its outcome was lost with the quorum", p.Host
		if a.Spec.Once {
			job.Run.Outcome = topology.RunFailed // a run-once job that is marked failed can be retried by applying it again
		}
		job.Last = job.Run
	}
	return job
}

// adoptMirrors adopts the mirrors that a surviving host holds. A mirror may be the only remaining copy of its data.
func (m *quorumRecoveryMerger) adoptMirrors(survivingHost Survivor) {
	for _, o := range survivingHost.Assignments.Mirrors {
		if o.Holder.Host != survivingHost.Name {
			continue
		}
		app, known := m.state.App(o.Copy.App)
		if _, mirrored := app.Spec.Mirror(); !mirrored {
			app = m.rebuildAppFromMirror(app.Spec, known, o)
		}

		home, _ := app.DataLocation(o.Copy.N)
		if home.Data.ID < o.Data.ID {
			dataHost, _ := m.state.Host(o.Home)
			home = Home{N: o.Copy.N, Host: o.Home, HostID: dataHost.ID, Data: o.Data, Checkpoint: Checkpoint{Filled: topology.DirSet(strings.Join(o.Volumes, " "))}}
			if p, ok := m.state.Placement(o.Copy); ok && p.Host != o.Home {
				m.tx.unplace(o.Copy)
			}
		}
		if holder, _ := home.MirrorOnHost(survivingHost.Name); home.Data == o.Data && holder != o.Holder {
			home.Holders = append(home.holdersExcept(survivingHost.Name), o.Holder)
			app.Homes = app.withHome(home)
			m.tx.setApp(app)
			m.recordAdoption(topology.AdoptedMirror, o.Copy.String(), survivingHost.Name)
		}
	}
}

// rebuildAppFromMirror makes an app's spec match a mirror that was found on a surviving host. It adds the missing volumes and
// the mirror settings, and returns the updated app. If the app does not exist, a stopped placeholder is created to protect
// the data until a user applies the app again.
func (m *quorumRecoveryMerger) rebuildAppFromMirror(declared intent.App, appExists bool, mirror MirrorOrder) App {
	existingDirs := spec.VolumeDirs(declared)
	declared.Volumes = maps.Clone(declared.Volumes)
	if declared.Volumes == nil {
		declared.Volumes = map[string]intent.Volume{}
	}
	for _, dir := range mirror.Volumes {
		if name, hasPath := strings.CutPrefix(dir, "volumes/"); hasPath && !slices.Contains(existingDirs, dir) {
			declared.Volumes[name] = intent.Volume{Path: "/" + dir}
		} else if !slices.Contains(existingDirs, dir) {
			declared.Volumes[name] = intent.Volume{}
		}
	}
	for name, v := range declared.Volumes { // order does not matter
		v.Mirror = &mirror.Mirror
		declared.Volumes[name] = v
	}

	if appExists {
		m.apps.putApp(declared, PutIntents{})
		m.recordAdoption(topology.AdoptedChange, declared.Name, "")
	} else {
		declared.Name, declared.Run.Command = mirror.Copy.App, []string{"false"}
		m.declarePlaceholderApp(declared, 0)
	}
	app, _ := m.state.App(declared.Name)
	return app
}

// declarePlaceholderApp declares a stopped placeholder for an app of which only data is left.
func (m *quorumRecoveryMerger) declarePlaceholderApp(spec intent.App, created uint64) {
	m.declareApp(spec, "", created)
	app, _ := m.state.App(spec.Name)
	app.Stopped = true
	m.tx.setApp(app)
	m.recordAdoption(topology.AdoptedRemains, spec.Name, "")
}

// finishFullyCopiedMoves rescues data that was being moved off a host when that host was lost. If the surviving host has
// received all of it, the move is recorded as complete.
func (m *quorumRecoveryMerger) finishFullyCopiedMoves(survivingHost Survivor, lostHosts []Host) {
	for _, o := range survivingHost.Assignments.Transfers {
		if o.To != survivingHost.Name || o.RestoresSavedData() || !slices.Contains(survivingHost.Arrived, o.ID) ||
			!slices.ContainsFunc(lostHosts, func(x Host) bool { return x.Name == o.From }) {
			continue
		}
		if _, known := m.state.App(o.App); !known {
			m.declarePlaceholderApp(o.Spec, o.Created)
		}
		app, _ := m.state.App(o.App)
		old, _ := app.DataLocation(o.N)
		if key := (topology.CopyKey{App: o.App, N: o.N}); old.Data.ID < o.ID {
			app.Homes = app.withHome(Home{
				N: o.N, Host: survivingHost.Name, HostID: survivingHost.ID,
				Data: Data{ID: o.ID, Origin: DataMoved}, Checkpoint: Checkpoint{Filled: old.Checkpoint.Filled},
			})
			m.tx.setApp(app)
			m.tx.unplace(key)
			m.recordAdoption(topology.AdoptedData, key.String(), survivingHost.Name)
		}
	}
}

// adoptSensesAndRules recovers the mesh-wide senses and self-healing rules from a surviving host's assignments. It skips
// rules whose gradual rollout is unfinished; those keep the version from the log.
func (m *quorumRecoveryMerger) adoptSensesAndRules(a HostAssignments) {
	for _, spec := range a.Senses {
		old, _ := m.state.Sense(spec.Name)
		m.senses.put(spec, old.Set)
	}
	for _, spec := range a.Reflexes {
		old, _ := lookupValue(m.state.reflexes, spec.Name)
		if !sameEncoding(old.Spec, spec) && !slices.ContainsFunc(a.Stages, func(st RuleStage) bool { return st.Rule == spec.Name }) {
			m.reflexes.put(spec, old.Set)
			m.recordAdoption(topology.AdoptedReflex, spec.Name, "")
		}
	}
}

// scaleAppsUpToFoundCopies raises the count of each app that has more adopted copies than it declares, so that no
// copy is stopped.
func (m *quorumRecoveryMerger) scaleAppsUpToFoundCopies() {
	for _, app := range m.state.Apps() {
		placed, _ := countCopies(m.state.copies, app.Spec.Name)
		adopted := slices.ContainsFunc(m.state.PlacementsOf(app.Spec.Name), func(p Placement) bool {
			was, _ := m.logState.Placement(p.Key())
			return was.Generation != p.Generation
		})
		if adopted && app.Spec.HasPeers() {
			placed = m.countPeersAndStopLostOnes(&app)
		}
		if app.Spec.Kind() != intent.KindReplicated || placed <= app.Spec.Copies() || !adopted {
			continue
		}
		app.Spec.Count = &placed
		m.tx.setApp(app)
		if was, _ := m.logState.App(app.Spec.Name); was.Created == app.Created {
			m.recordAdoption(topology.AdoptedCount, app.Spec.Name, "")
		}
	}
}

// countPeersAndStopLostOnes infers the size of a clustered app, such as etcd, from its highest copy number: if db/2 is
// placed, it returns 3. It also marks the members whose data cannot be located as stopped. Started with empty volumes, they
// could form a second cluster.
func (m *quorumRecoveryMerger) countPeersAndStopLostOnes(app *App) (count int) {
	for _, p := range m.state.PlacementsOf(app.Spec.Name) {
		count = max(count, p.N+1)
	}
	for n := range count {
		if _, known := app.DataLocation(n); !known && app.KeepsData() {
			app.StoppedCopies = addOrRemoveSorted(app.StoppedCopies, n, true)
		}
	}
	return count
}
