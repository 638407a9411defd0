package topology

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// AdoptionKind classifies a change that the hosts have and the log lacks.
type AdoptionKind string

// The kinds of adoption.
const (
	AdoptedHost    AdoptionKind = "host"    // a host has joined
	AdoptedRemoval AdoptionKind = "removal" // a host was removed
	AdoptedApp     AdoptionKind = "app"     // an app was declared; its place and count are unknown
	AdoptedChange  AdoptionKind = "change"  // an app was changed
	AdoptedCount   AdoptionKind = "count"   // an app has more copies
	AdoptedCopy    AdoptionKind = "copy"    // a copy was placed on Host
	AdoptedLeft    AdoptionKind = "left"    // a copy with data has left Host for an unknown place; it stays stopped
	AdoptedData    AdoptionKind = "data"    // the data of a copy has arrived on Host
	AdoptedMirror  AdoptionKind = "mirror"  // Host holds a mirror of a copy
	AdoptedRemains AdoptionKind = "remains" // only the data of an app is left; it stays stopped
	AdoptedReflex  AdoptionKind = "reflex"  // a reflex was declared or changed
)

// Adoption is a change that the log had missed.
type Adoption struct {
	Kind AdoptionKind `json:"kind"`
	Name string       `json:"name"` // of the host, app, copy or reflex
	Host string       `json:"host,omitempty"`
}

// adopter brings a state up to the assignments that hosts have got from later entries. Adopted
// placements keep their generations, so their copies run on.
type adopter struct {
	*editors
	log     *State      // before the recovery
	newer   []Survivor  // the newest last
	dropped []Placement // of the log, which workers with newer assignments lack
	found   []Adoption
}

func (ad *adopter) note(kind AdoptionKind, name, host string) {
	if x := (Adoption{kind, name, host}); !slices.Contains(ad.found, x) {
		ad.found = append(ad.found, x)
	}
}

func (ad *adopter) all(c QuorumRecovery) *Rejected {
	if r := ad.roster(c.Survivors); r != nil {
		return r
	}
	ad.serviceSlots(c.Survivors)
	ad.network(c.Survivors)
	for _, h := range ad.newer {
		ad.secretRefs(h.Assignments.Secrets)
		ad.drain(h)
	}
	ad.copies()
	for _, p := range ad.dropped {
		if now, _ := ad.state.Placement(p.Key()); now.Host == p.Host {
			ad.left(p)
		}
	}
	for _, h := range ad.newer {
		ad.mirrorsOf(h)
	}
	for _, h := range c.Survivors {
		ad.arrivals(h, c.Lost)
	}
	if len(ad.newer) > 0 {
		ad.rules(ad.newer[len(ad.newer)-1].Assignments)
	}
	return nil
}

// roster adopts removals, and then joins: a new host may have taken the name of a removed one.
func (ad *adopter) roster(survivors []Survivor) *Rejected {
	revoked := map[string]bool{}
	for _, h := range ad.newer {
		for _, id := range h.Assignments.Revoked {
			_, known := ad.state.Revoked(id)
			revoked[id] = !known
		}
	}
	for _, h := range ad.state.Hosts() {
		if revoked[h.ID] {
			delete(revoked, h.ID)
			if r := ad.hosts.remove(RemoveHost{Name: h.Name, ID: h.ID}); r != nil {
				return r
			}
			ad.note(AdoptedRemoval, h.Name, "")
		}
	}
	for _, id := range sortedKeys(revoked) {
		if revoked[id] {
			ad.hosts.revoke(Revocation{ID: id, Index: ad.tx.index})
		}
	}
	for _, h := range survivors {
		if _, gone := ad.state.Revoked(h.ID); gone {
			continue
		}
		if _, known := ad.state.Host(h.Name); !known {
			ad.note(AdoptedHost, h.Name, "")
		}
		if r := ad.hosts.enrol(EnrolHost{Name: h.Name, ID: h.ID, Worker: h.Worker}); r != nil {
			return r
		}
	}
	ad.newer = slices.DeleteFunc(ad.newer, func(h Survivor) bool { _, gone := ad.state.Revoked(h.ID); return gone })
	return nil
}

func (ad *adopter) drain(h Survivor) {
	e, _ := ad.state.hosts.Get([]byte(h.Name))
	if next := *e; next.Drain != h.Assignments.Drain {
		next.Drain, next.Removing, next.MayStop = h.Assignments.Drain, h.Assignments.Removing, false
		ad.state.hosts = insert(ad.state.hosts, h.Name, &next)
	}
}

// serviceSlots keeps the addresses that running copies use. A slot that no names table lists gets a
// name that no app can have, because slots have no gaps.
func (ad *adopter) serviceSlots(survivors []Survivor) {
	bySlot, last := map[int]Service{}, 0
	for _, h := range survivors {
		for _, x := range h.Services {
			if x.Slot <= slotsIn(ad.state.Services().Range()) {
				bySlot[x.Slot], last = x, max(last, x.Slot)
			}
		}
	}
	for slot := ad.state.services.Len() + 1; slot <= last; slot++ {
		x, listed := bySlot[slot]
		if _, taken := ad.state.Services().Of(x.App); taken || !listed {
			x = Service{App: "#" + strconv.Itoa(slot), Slot: slot}
		}
		ad.state.services = insert(ad.state.services, x.App, &x)
	}
}

// secretRefs adds the values that the log lacks, without their ciphertext. The hosts that have such a
// value keep it; no other host can get it.
func (ad *adopter) secretRefs(refs []SecretRef) {
	for _, ref := range refs {
		if ad.state.secrets.keeps(ref) || OwnSecret(ref.Name) { // the leader replaces a certificate
			continue
		}
		x, _ := ad.state.secrets.Get(ref.Name)
		x.Values = slices.DeleteFunc(slices.Clone(x.Values), func(v SecretValue) bool { return v.Version == ref.Version })
		x.Values = append(x.Values, SecretValue{Version: ref.Version, ID: ref.ID})
		slices.SortFunc(x.Values, func(a, b SecretValue) int { return cmp.Compare(a.Version, b.Version) })
		x.Name, x.Current, x.Last = ref.Name, max(x.Current, ref.Version), max(x.Last, ref.Version)
		ad.state.secrets.tree = insert(ad.state.secrets.tree, x.Name, &x)
	}
}

// copies adopts the assigned copies with their apps. Of two hosts that name a copy, the one with the
// newer assignments has it.
func (ad *adopter) copies() {
	assigned, declared := map[CopyKey]Assignment{}, map[string]Assignment{}
	for _, h := range ad.newer {
		for _, a := range h.Assignments.Assignments {
			a.Placement.Host = h.Name
			assigned[a.Placement.Key()], declared[a.Placement.App] = a, a
		}
	}
	for _, h := range ad.newer {
		for _, p := range ad.state.PlacementsOn(h.Name) {
			if _, ok := assigned[p.Key()]; !ok {
				ad.left(p)
			}
		}
	}
	byAge := slices.SortedFunc(maps.Values(assigned), func(a, b Assignment) int {
		return cmp.Or(cmp.Compare(a.Placement.Generation, b.Placement.Generation), CompareKeys(a.Placement.Key(), b.Placement.Key()))
	})
	for _, a := range byAge {
		if last := declared[a.Placement.App]; a.Created == last.Created { // else it is of a deleted app of that name
			ad.app(a, last.Spec)
			ad.placement(a)
		}
	}
}

// left removes a placement that its host has lost in a missed entry. The copy's data may have moved
// to a lost host, so the copy must not start on the old files.
func (ad *adopter) left(p Placement) {
	ad.tx.unplace(p.Key())
	if app, _ := ad.state.App(p.App); app.KeepsData() {
		app.StoppedCopies = withNumber(app.StoppedCopies, p.N, true)
		ad.tx.setApp(app)
		ad.note(AdoptedLeft, p.Key().String(), p.Host)
	}
}

// app declares the app of an assignment. latest has the fields that no version holds.
func (ad *adopter) app(a Assignment, latest intent.App) {
	p := a.Placement
	if old, ok := ad.state.App(p.App); ok && old.Created < a.Created {
		ad.apps.drop(p.App)
	}
	app, known := ad.state.App(p.App)
	if !known {
		ad.declare(a.Spec, p.Version, a.Created)
		ad.note(AdoptedApp, p.App, "")
		app, _ = ad.state.App(p.App)
	}
	withPlace := func(spec intent.App) intent.App {
		if spec.Place = app.Spec.Place; spec.Kind() == app.Spec.Kind() {
			spec.Count = cmp.Or(spec.Count, app.Spec.Count)
		}
		return spec
	}
	version, made := app.Version, app.Spec
	if was, _ := ad.log.Placement(p.Key()); was.Generation != p.Generation { // the last start names the version
		version, made = p.Version, a.Spec
	}
	declared := App{Spec: latest, Versions: map[string]intent.App{version: made}}.assigned(version)
	if version != app.Version || !sameStored(declared, app.assigned(version)) {
		ad.apps.put(withPlace(declared), PutIntents{Versions: map[string]string{p.App: version}})
		if was, ok := ad.log.App(p.App); ok && was.Created == a.Created {
			ad.note(AdoptedChange, p.App, "")
		}
	}
	app, _ = ad.state.App(p.App)
	if _, ok := app.Versions[p.Version]; !ok {
		app.Versions = maps.Clone(app.Versions)
		app.Versions[p.Version] = withPlace(a.Spec)
		ad.tx.setApp(app)
	}
}

// declare adds an app that was first declared at index created.
func (ad *adopter) declare(spec intent.App, version string, created uint64) {
	spec = intent.Intents{Apps: []intent.App{spec}}.Normalize().Apps[0]
	ad.apps.put(spec, PutIntents{Versions: map[string]string{spec.Name: version}})
	app, _ := ad.state.App(spec.Name)
	app.Created = created // hosts remove the files of an app that is declared later
	ad.tx.setApp(app)
}

// placement stores an assigned copy as its host has it.
func (ad *adopter) placement(a Assignment) {
	p := a.Placement
	app, _ := ad.state.App(p.App)
	host, _ := ad.state.Host(p.Host)
	if home, _ := app.Home(p.N); a.Data.ID != 0 {
		if !home.IsOn(host) || home.Data != a.Data {
			home = Home{N: p.N, Host: host.Name, HostID: host.ID, Data: a.Data, Holders: home.holdersBut(host.Name)}
		}
		home.Checkpoint = a.Checkpoint
		app.Homes = app.withHome(home)
		ad.tx.setApp(app)
	}
	old, had := ad.state.Placement(p.Key())
	if had && old.Host == p.Host && old.Generation == p.Generation && old.Stopped == p.Stopped {
		return
	}
	switch {
	case app.IsJob():
		app.Job = app.adoptedRun(p)
	case p.Leaving == "":
		app.Stopped, app.StoppedCopies = app.Stopped && p.Stopped, withNumber(app.StoppedCopies, p.N, p.Stopped)
	}
	ad.tx.setApp(app)
	if !had || old.Host != p.Host {
		ad.tx.unplace(p.Key())
		ad.note(AdoptedCopy, p.Key().String(), p.Host)
	}
	ad.tx.storePlacement(p)
}

// adoptedRun returns the job of a with the run that p belongs to. A run that has ended is not
// repeated, although its outcome is unknown.
func (a App) adoptedRun(p Placement) Job {
	job := a.Job
	if !job.Active() || job.Run.Version != p.Version {
		job.Run = Run{Index: p.Generation - 1, Version: p.Version}
	}
	if p.Stopped {
		job.Run.Outcome, job.Run.Why, job.Run.Host = RunStopped, "its outcome was lost with the quorum", p.Host
		if a.Spec.Once {
			job.Run.Outcome = RunFailed // the next apply runs it again
		}
		job.Last = job.Run
	}
	return job
}

// mirrorsOf adopts the mirrors that a host holds, which may be all that is left of some data.
func (ad *adopter) mirrorsOf(h Survivor) {
	for _, o := range h.Assignments.Mirrors {
		if o.Holder.Host != h.Name {
			continue
		}
		app, known := ad.state.App(o.Copy.App)
		if _, mirrored := app.Spec.Mirror(); !mirrored {
			app = ad.mirrored(app.Spec, known, o)
		}
		home, _ := app.Home(o.Copy.N)
		if home.Data.ID < o.Data.ID {
			at, _ := ad.state.Host(o.Home)
			home = Home{N: o.Copy.N, Host: o.Home, HostID: at.ID, Data: o.Data, Checkpoint: Checkpoint{Filled: DirSet(strings.Join(o.Volumes, " "))}}
			if p, ok := ad.state.Placement(o.Copy); ok && p.Host != o.Home {
				ad.tx.unplace(o.Copy)
			}
		}
		if holder, _ := home.Holder(h.Name); home.Data == o.Data && holder != o.Holder {
			home.Holders = append(home.holdersBut(h.Name), o.Holder)
			app.Homes = app.withHome(home)
			ad.tx.setApp(app)
			ad.note(AdoptedMirror, o.Copy.String(), h.Name)
		}
	}
}

// mirrored returns the app of an order, declared with the order's volumes and mirror. An unknown
// app becomes a stopped placeholder that keeps its data until a user applies it again.
func (ad *adopter) mirrored(spec intent.App, known bool, o MirrorOrder) App {
	had := spec.VolumeDirs()
	spec.Volumes = maps.Clone(spec.Volumes)
	if spec.Volumes == nil {
		spec.Volumes = map[string]intent.Volume{}
	}
	for _, dir := range o.Volumes {
		if name, hasPath := strings.CutPrefix(dir, "volumes/"); hasPath && !slices.Contains(had, dir) {
			spec.Volumes[name] = intent.Volume{Path: "/" + dir}
		} else if !slices.Contains(had, dir) {
			spec.Volumes[name] = intent.Volume{}
		}
	}
	for name, v := range spec.Volumes { // order does not matter
		v.Mirror = &o.Mirror
		spec.Volumes[name] = v
	}
	if known {
		ad.apps.put(spec, PutIntents{})
		ad.note(AdoptedChange, spec.Name, "")
	} else {
		spec.Name, spec.Run.Command = o.Copy.App, []string{"false"}
		ad.remains(spec, 0)
	}
	app, _ := ad.state.App(spec.Name)
	return app
}

// remains declares a stopped app of which only data is left.
func (ad *adopter) remains(spec intent.App, created uint64) {
	ad.declare(spec, "", created)
	app, _ := ad.state.App(spec.Name)
	app.Stopped = true
	ad.tx.setApp(app)
	ad.note(AdoptedRemains, spec.Name, "")
}

// arrivals finishes the moves from lost hosts whose data is complete on h.
func (ad *adopter) arrivals(h Survivor, lost []Host) {
	for _, o := range h.Assignments.Transfers {
		if o.To != h.Name || o.Recovers() || !slices.Contains(h.Arrived, o.ID) || !slices.ContainsFunc(lost, func(x Host) bool { return x.Name == o.From }) {
			continue
		}
		if _, known := ad.state.App(o.App); !known {
			ad.remains(o.Spec, o.Created)
		}
		app, _ := ad.state.App(o.App)
		old, _ := app.Home(o.N)
		if key := (CopyKey{o.App, o.N}); old.Data.ID < o.ID {
			app.Homes = app.withHome(Home{N: o.N, Host: h.Name, HostID: h.ID, Data: Data{ID: o.ID, Origin: DataMoved}, Checkpoint: Checkpoint{Filled: old.Checkpoint.Filled}})
			ad.tx.setApp(app)
			ad.tx.unplace(key)
			ad.note(AdoptedData, key.String(), h.Name)
		}
	}
}

// rules adopts the senses and reflexes outside of apps. A reflex that is still being staged stays as
// the log has it.
func (ad *adopter) rules(a HostAssignments) {
	for _, spec := range a.Senses {
		old, _ := ad.state.Sense(spec.Name)
		ad.senses.put(spec, old.Set)
	}
	for _, spec := range a.Reflexes {
		old, _ := found(ad.state.reflexes, spec.Name)
		if !sameStored(old.Spec, spec) && !slices.ContainsFunc(a.Stages, func(st RuleStage) bool { return st.Rule == spec.Name }) {
			ad.reflexes.put(spec, old.Set)
			ad.note(AdoptedReflex, spec.Name, "")
		}
	}
}

// counts raises the count of each app that has more copies on the survivors, so that none is stopped.
func (ad *adopter) counts() {
	for _, app := range ad.state.Apps() {
		have, _ := count(ad.state.copies, app.Spec.Name)
		adopted := slices.ContainsFunc(ad.state.PlacementsOf(app.Spec.Name), func(p Placement) bool {
			was, _ := ad.log.Placement(p.Key())
			return was.Generation != p.Generation
		})
		if adopted && app.Spec.HasPeers() {
			have = ad.spanPeers(&app)
		}
		if app.Spec.Kind() != intent.KindReplicated || have <= app.Spec.Copies() || !adopted {
			continue
		}
		app.Spec.Count = &have
		ad.tx.setApp(app)
		if was, _ := ad.log.App(app.Spec.Name); was.Created == app.Created {
			ad.note(AdoptedCount, app.Spec.Name, "")
		}
	}
}

// spanPeers returns the count that keeps the numbers of an app's placed copies. It stops the lower
// copies whose data is unknown: on empty volumes they could form a quorum of their own.
func (ad *adopter) spanPeers(app *App) (count int) {
	for _, p := range ad.state.PlacementsOf(app.Spec.Name) {
		count = max(count, p.N+1)
	}
	for n := range count {
		if _, known := app.Home(n); !known && app.KeepsData() {
			app.StoppedCopies = withNumber(app.StoppedCopies, n, true)
		}
	}
	return count
}
