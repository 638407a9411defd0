package state

import (
	"maps"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// txn builds the next state for one command and tracks what has changed. Its methods are the writes that several
// editors share. A rejected command discards its txn.
type txn struct {
	state         *State // the draft of the next state
	index         uint64
	requester     string // who requested the command
	proposedAtMS  int64  // when the command was proposed, in Unix milliseconds
	changed       bool
	changedHosts  map[string]bool           // hosts whose assignments changed
	changedApps   map[string]bool           // apps that changed, or whose placements changed
	changedCopies map[topology.CopyKey]bool // copies whose placements changed
	changedHomes  map[string]bool           // apps whose homes (App.Homes) changed
	events        []OutboxEvent             // events that the command has produced, to be added to the outbox

	secretsChanged bool // a secret was stored
}

func newTxn(s *State, index uint64, c Command) *txn {
	draft := *s
	return &txn{
		state: &draft, index: index, requester: c.By, proposedAtMS: c.At, changedHosts: map[string]bool{},
		changedApps: map[string]bool{}, changedCopies: map[topology.CopyKey]bool{}, changedHomes: map[string]bool{},
	}
}

// commit finishes the new state and returns it. It drops unused app versions.
// Hosts affected by the command have their assignments stamped with its log index, so that they get an update.
func (t *txn) commit(before *State) *State {
	for name := range t.changedApps { // order does not matter
		t.updatePlacedCount(name)
		t.dropUnusedVersions(name)
		t.markHostsIfPackagesChanged(before, name)
		t.changedHomes[name] = true
	}
	for name := range t.changedHomes {
		t.updateMirrorIndex(before, name)
	}

	servedCertSecrets := sync.OnceValues(t.state.certificates.servedSecrets)
	for name := range t.changedHosts {
		if e, ok := t.state.hosts.Get([]byte(name)); ok {
			t.state.hosts = insert(t.state.hosts, name, &hostEntry{Host: trackSecretsSentToHost(t.state, e.Host, servedCertSecrets), assignmentsIndex: t.index})
		}
	}

	if t.changed {
		t.state.revision = t.index
	}
	t.state.orphans.trimToLimit()
	return t.state
}

func (t *txn) rememberRequest(kind, id string) {
	t.state.requests = insert(t.state.requests, id, idempotencyRecord{Kind: kind, Index: t.index, Revision: t.state.revision})
	t.state.requestIDsByIndex = t.state.requestIDsByIndex.Insert(indexKey(t.index), id)
	for t.state.requestIDsByIndex.Len() > MaxRequests {
		key, oldest := radix.First(t.state.requestIDsByIndex)
		t.state.requestIDsByIndex = t.state.requestIDsByIndex.Delete(key)
		t.state.requests = t.state.requests.Delete([]byte(oldest))
	}
}

func (t *txn) setApp(a App) {
	old, _ := t.state.apps.Get([]byte(a.Spec.Name))
	if old != nil && !old.KeptOpen.IsZero() {
		a.KeptOpen = old.keptOpenAfter(a.Spec)
	}
	t.state.storeApp(newAppEntry(a, old), old)
	t.changedApps[a.Spec.Name] = true
	t.changed = true

	if old != nil && t.state.level >= WriterLevel {
		t.markChangedDataGuards(old.App, a)
	}
	if old == nil || t.state.level < LineageLevel || !spec.WritesData(old.Spec) && !spec.WritesData(a.Spec) {
		return
	}
	for p := range entriesOfAppOrHost(t.state.copies, a.Spec.Name) {
		if old.MayRunDataMigration(*p) != a.MayRunDataMigration(*p) {
			t.changedHosts[p.Host] = true
		}
	}
}

func (t *txn) isPlaced(k topology.CopyKey) bool {
	_, ok := t.state.copies.Get(copyKey(k))
	return ok
}

// putPlacement stores a placement with a new generation number, which makes the host restart or reload the copy. Merely
// promoting a surge copy to a permanent one causes no restart. The app must exist.
func (t *txn) putPlacement(p Placement) {
	app, _ := t.state.apps.Get([]byte(p.App))
	old, wasPlaced := t.state.copies.Get(copyKey(p.Key()))
	if wasPlaced && old.Surge && !p.Surge && old.SameHostVersionAndPorts(p) {
		t.promoteOrDemoteSurgeCopy(*old)
		return
	}
	if wasPlaced && old.Host != p.Host {
		t.unplace(p.Key())
	}
	if app.StoppedByRule(p) == "" {
		t.clearRuleStop(p.Key()) // the stop was of another version, and must not return with a rollback
	}
	p.Generation, p.Stopped, p.Reload = t.index, app.WantsCopyStopped(p), Reload{}
	if wasPlaced {
		p.Reload = planInPlaceReload(app.App, *old, p)
	}
	t.storePlacement(p)
}

// storePlacement stores p without assigning a new generation. If the copy is already placed, p must have the same host.
func (t *txn) storePlacement(p Placement) {
	t.state.copies = t.state.copies.Insert(copyKey(p.Key()), &p)
	t.state.copiesByHost = t.state.copiesByHost.Insert(hostKey(p.Host, p.Key()), &p)
	t.state.orphans.dropForReturningCopy(p)
	t.markPlacementChanged(p)
}

// promoteOrDemoteSurgeCopy turns a regular copy into a surge copy, or the reverse. The copy does not
// restart.
func (t *txn) promoteOrDemoteSurgeCopy(p Placement) {
	p.Surge, p.Relief = !p.Surge, nil
	t.storeWithoutNotifyingHost(p)
	if t.state.level >= WriterLevel { // for Assignment.Surge
		t.changedHosts[p.Host] = true
	}
}

// storeWithoutNotifyingHost stores fields of a placement that only the leader uses. The copy does not restart,
// and its host is not notified.
func (t *txn) storeWithoutNotifyingHost(p Placement) {
	t.state.copies = t.state.copies.Insert(copyKey(p.Key()), &p)
	t.state.copiesByHost = t.state.copiesByHost.Insert(hostKey(p.Host, p.Key()), &p)
	t.changedApps[p.App], t.changed = true, true
}

func (t *txn) unplace(k topology.CopyKey) {
	p, ok := t.state.copies.Get(copyKey(k))
	if !ok {
		return
	}
	t.state.copies = t.state.copies.Delete(copyKey(k))
	t.state.copiesByHost = t.state.copiesByHost.Delete(hostKey(p.Host, k))
	t.recordOrphan(*p)
	t.markPlacementChanged(*p)
}

func (t *txn) markPlacementChanged(p Placement) {
	t.changedHosts[p.Host], t.changedApps[p.App], t.changedCopies[p.Key()], t.changed = true, true, true, true
}

// applyStoppedStateToCopies updates Stopped in an app's placements. The placements of a finished job run also release their
// ports. They keep their generation, so that their host continues to report the outcome.
func (t *txn) applyStoppedStateToCopies(a App) {
	for _, p := range collectPlacements(entriesOfAppOrHost(t.state.copies, a.Spec.Name)) {
		switch {
		case a.IsFinishedJobRun(p) && (!p.Stopped || len(p.Ports) > 0 || p.Leaving != ""):
			p.Stopped, p.Ports, p.Leaving = true, nil, ""
			t.storePlacement(p)
		case a.WantsCopyStopped(p) != p.Stopped:
			if p.Stopped { // a user starts the copy
				p.Ended = nil
			}
			t.putPlacement(p)
		}
	}
}

// recordOrphan records that a copy which was removed from its host may still run there. A leased singleton needs no
// such record, because its lease serves the same purpose.
func (t *txn) recordOrphan(p Placement) {
	if app, ok := t.state.apps.Get([]byte(p.App)); ok && app.Spec.Singleton {
		if _, leased := t.state.leases.Get([]byte(p.App)); leased {
			return
		}
	}
	orphan := Orphan{App: p.App, N: p.N, Host: p.Host, Index: t.index, Ports: t.state.hostPorts(p)}
	if app, ok := t.state.apps.Get([]byte(p.App)); ok && !app.IsFinishedJobRun(p) {
		orphan.Memory = int64(app.Versions[p.Version].Resources.Memory)
	}
	t.state.orphans.add(orphan)
}

// markAllHostsChanged marks the assignments of every host as changed.
func (t *txn) markAllHostsChanged() {
	for e := range radix.Values(t.state.hosts) {
		t.changedHosts[e.Name] = true
	}
	t.changed = true
}

// queueEvent queues an event for publication. It fills in the event's identity, and who requested the command.
func (t *txn) queueEvent(event OutboxEvent) {
	event.Ref, event.By = Ref{Era: t.state.era, Index: t.index, Nth: len(t.events), At: t.proposedAtMS}, t.requester
	t.events = append(t.events, event)
}

// queueSettingChangeEvent queues a "setting changed" event, unless the old and the new value are equal.
func (t *txn) queueSettingChangeEvent(setting, from, to string) {
	if from != to {
		t.queueEvent(OutboxEvent{Setting: &SettingChange{setting, from, to}})
	}
}

// dropUnusedVersions drops the versions of an app that no placement, job run or history entry uses. The current, the stable
// and the unblocked version always stay.
func (t *txn) dropUnusedVersions(name string) {
	e, ok := t.state.apps.Get([]byte(name))
	if !ok {
		return
	}

	used := map[string]bool{e.Version: true, e.Stable: true, e.Job.Unblocked: true}
	if e.Job.Active() {
		used[e.Job.Run.Version] = true
	}
	for _, h := range e.History {
		used[h.Version] = true
	}
	for p := range entriesOfAppOrHost(t.state.copies, name) {
		used[p.Version] = true
	}

	kept := maps.Clone(e.Versions)
	maps.DeleteFunc(kept, func(v string, _ intent.App) bool { return !used[v] })
	if len(kept) == len(e.Versions) {
		return
	}
	next := e.App
	next.Versions = kept
	if len(e.Signed) > 0 {
		next.Signed = maps.Clone(e.Signed)
		maps.DeleteFunc(next.Signed, func(v string, _ string) bool { return !used[v] })
	}
	t.state.apps = insert(t.state.apps, name, newAppEntry(next, e))
}

// updatePlacedCount updates App.Placed, the highest number of an app's copies that were placed at once.
func (t *txn) updatePlacedCount(name string) {
	e, ok := t.state.apps.Get([]byte(name))
	if !ok || t.state.level < 1 || e.Spec.PerHost || e.IsJob() { // voters at mesh level 0 do not know App.Placed
		return
	}
	asked, _ := countCopies(t.state.copies, name)
	if most := min(max(e.Placed, asked), e.Spec.Copies()); most != e.Placed {
		next := e.App
		next.Placed = most
		t.state.apps = insert(t.state.apps, name, newAppEntry(next, e))
	}
}

// markHostsIfPackagesChanged marks the assignments of an app's hosts as changed if the app's packages have
// changed.
func (t *txn) markHostsIfPackagesChanged(before *State, name string) {
	e, ok := t.state.apps.Get([]byte(name))
	old, existed := before.apps.Get([]byte(name))
	if !ok || !existed || sameVersions(old.App, e.App) || slices.Equal(old.Packages(), e.Packages()) {
		return // Either no package has changed, or the app was created or deleted. In the latter case, its hosts are notified when copies are placed or removed.
	}
	for p := range entriesOfAppOrHost(t.state.copies, name) {
		t.changedHosts[p.Host] = true
	}
}

func insert[T any](tree radix.Tree[T], name string, v T) radix.Tree[T] {
	return tree.Insert([]byte(name), v)
}

func remove[T any](tree radix.Tree[T], name string) radix.Tree[T] {
	return tree.Delete([]byte(name))
}
