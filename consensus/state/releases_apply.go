package state

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// BeginRelease is the command that records the present versions of a project as its next release. It ends the batch of a
// rollback. An apply carries it in PutIntents.Release.
type BeginRelease struct {
	// Project may be empty in an apply. Each project whose apps that apply changes then gets a release.
	Project    string `json:"project,omitempty"`
	Prefixed   bool   `json:"prefixed,omitempty"`
	Note       string `json:"note,omitempty"`
	RollbackTo int    `json:"rollback_to,omitempty"`
}

// ReleaseEvent records that a release has begun, or has an outcome.
type ReleaseEvent struct {
	topology.Release
	Project string   `json:"project"`
	Apps    []string `json:"apps,omitempty"` // the first maxAppsInEvent
	Reason  string   `json:"reason,omitempty"`
}

const maxAppsInEvent = 100

// The notes of the releases that no user has described.
const (
	noteBeforeFirstRelease = "before releases were recorded"
	noteRestored           = "restored from a snapshot"
)

// releaseEditor keeps the records of projects up to date. It runs after the handler of each command.
type releaseEditor struct {
	before *State
	state  *State
	tx     *txn
}

func (ed releaseEditor) update(c Command) *topology.Rejected {
	var r *topology.Rejected
	switch {
	case c.Release != nil:
		r = ed.begin(*c.Release)
	case c.PutIntents != nil && c.PutIntents.Release != nil && ed.tx.changed:
		r = ed.beginForApply(*c.PutIntents.Release)
	case c.Restore != nil:
		r = ed.restore(c.Restore.Projects)
	}
	if r == nil && ed.state.projects.Len() > 0 {
		for _, name := range ed.changedProjects() {
			if c.SetRollout == nil || !ed.state.staysUnsettled(ed.state.Project(name).Latest(), c.SetRollout.App) {
				ed.settle(name)
			}
		}
	}
	return r
}

// changedProjects returns the sorted names of the projects that have or had an app which the command has changed.
func (ed releaseEditor) changedProjects() []string {
	names := map[string]bool{}
	for app := range ed.tx.changedApps { // order does not matter
		for _, s := range []*State{ed.before, ed.state} {
			if e, ok := s.AppEntry(app); ok && e.Set != "" {
				names[e.Set] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}

func (ed releaseEditor) beginForApply(c BeginRelease) *topology.Rejected {
	names := []string{c.Project}
	if c.Project == "" {
		names = ed.changedProjects()
	}
	for _, c.Project = range names {
		if r := ed.begin(c); r != nil {
			return r
		}
	}
	return nil
}

func (ed releaseEditor) begin(c BeginRelease) *topology.Rejected {
	if len(c.Note) > MaxNoteBytes {
		return reject(topology.RejectInvalid, "record release: its note has %d bytes, the limit is %d", len(c.Note), MaxNoteBytes)
	}
	apps := ed.state.AppsOfProject(c.Project)
	if c.Project == "" || len(apps) == 0 {
		return nil
	}

	p := ed.state.Project(c.Project)
	p.Name, p.Prefixed, p.Deleted = c.Project, p.Prefixed || c.Prefixed, 0
	if earlier := ed.before.AppsOfProject(c.Project); len(p.Releases) == 0 && len(earlier) > 0 {
		first := ed.before.ReleaseOf(earlier, provedVersion)
		first.Note, first.Outcome = noteBeforeFirstRelease, topology.ReleaseDone
		if slices.ContainsFunc(earlier, func(a App) bool { return a.Stable == "" && !a.IsJob() && !a.Stopped }) {
			first.Outcome = topology.ReleaseSuperseded
		}
		p = p.withRelease(first, earlier)
	}
	p = ed.supersede(p)

	r := ed.state.ReleaseOf(apps, func(a App) string { return a.Version })
	r.Release = topology.Release{Note: c.Note, Outcome: topology.ReleaseUnderWay, RollbackTo: c.RollbackTo}
	r.Index, r.At, r.By = ed.tx.index, ed.tx.proposedAtMS/1000, ed.tx.requester
	r.UpdatesApps = slices.ContainsFunc(apps, func(a App) bool {
		old, _ := ed.before.App(a.Spec.Name)
		return old.Version != a.Version
	})
	p = p.withRelease(r, apps).withinLimits()
	ed.store(p)
	ed.queueEvent(p)
	ed.settle(p.Name)
	return nil
}

// withRelease returns the project with r as its next release. apps has the declarations of r's versions.
func (p Project) withRelease(r StoredRelease, apps []App) Project {
	declarations := map[string]ReleasedDeclaration{}
	maps.Copy(declarations, p.Declarations)
	p.Last++
	r.Number, p.Declarations = p.Last, declarations

	for _, a := range apps {
		name, released := a.Spec.Name, r.Apps[a.Spec.Name]
		spec := a.Versions[released.Version]
		if released.Key = p.keyOf(spec, released.Version); released.Key == "" {
			released.Key = name + "@" + strconv.Itoa(r.Number)
			declarations[released.Key] = ReleasedDeclaration{spec, encodedSize(spec)}
		}
		r.Apps[name] = released
	}
	r.Bytes = encodedSize(r)
	p.Releases = append(slices.Clip(p.Releases), r)
	return p
}

// keyOf returns the key under which the project stores a declaration already, or "".
func (p Project) keyOf(spec intent.App, version string) string {
	for _, r := range slices.Backward(p.Releases) {
		released := r.Apps[spec.Name]
		if d, ok := p.Declarations[released.Key]; ok && released.Version == version && sameEncoding(d.Spec, spec) {
			return released.Key
		}
	}
	return ""
}

func encodedSize[T any](v T) int {
	data, _ := commandCodec.enc.Marshal(v) // the state is plain data
	return len(data)
}

// withinLimits drops the oldest releases of a result of withRelease, and the declarations that only they use. The last two
// releases always stay. If they are too large, they lose their declarations, and a rollback uses those that the apps keep.
func (p Project) withinLimits() Project {
	for len(p.Releases) > 2 && (len(p.Releases) > MaxReleases || p.bytes() > MaxReleaseBytes) {
		oldest := p.Releases[0]
		p.Releases = p.Releases[1:]
		for name, released := range oldest.Apps { // order does not matter
			if !slices.ContainsFunc(p.Releases, func(r StoredRelease) bool { return r.Apps[name].Key == released.Key }) {
				delete(p.Declarations, released.Key)
			}
		}
	}
	if p.bytes() > MaxReleaseBytes {
		p.Declarations = nil
	}
	return p
}

func (ed releaseEditor) supersede(p Project) Project {
	if p.Latest().Outcome != topology.ReleaseUnderWay {
		return p
	}
	return ed.endRelease(p, topology.ReleaseSuperseded, "")
}

// endRelease returns the project with an outcome for its present release, and queues the event.
func (ed releaseEditor) endRelease(p Project, outcome topology.ReleaseOutcome, reason string) Project {
	p.Releases = slices.Clone(p.Releases)
	r := &p.Releases[len(p.Releases)-1]
	r.Outcome, r.Reason = outcome, clipReason(reason)
	ed.queueEvent(p)
	return p
}

func (ed releaseEditor) queueEvent(p Project) {
	r := p.Latest()
	apps := slices.Sorted(maps.Keys(r.Apps))
	ed.tx.queueEvent(OutboxEvent{Release: &ReleaseEvent{r.Release, p.Name, apps[:min(len(apps), maxAppsInEvent)], r.Reason}})
}

func (ed releaseEditor) store(p Project) {
	ed.state.projects, ed.tx.changed = insert(ed.state.projects, p.Name, &p), true
}

// settle records the outcome of a project's present release once it is known, and the deletion of the project. A failed
// release can still become done, as when a held app recovers.
func (ed releaseEditor) settle(name string) {
	p := ed.state.Project(name)
	r := p.Latest()
	switch {
	case r.Number == 0:
	case !ed.state.hasApps(name, r):
		ed.supersede(p)
		ed.store(Project{Name: name, Last: p.Last, Deleted: ed.tx.index})
		ed.forgetOldestDeleted()
	case r.Outcome == topology.ReleaseUnderWay || r.Outcome == topology.ReleaseFailed:
		if outcome, reason := ed.state.outcomeOf(r); outcome != r.Outcome && outcome != topology.ReleaseUnderWay {
			ed.store(ed.endRelease(p, outcome, reason))
		}
	}
}

// hasApps reports whether a project has an app. It tries those of the present release first, to spare a walk of all apps.
func (s *State) hasApps(project string, present StoredRelease) bool {
	for name := range present.Apps { // order does not matter
		if e, ok := s.AppEntry(name); ok && e.Set == project {
			return true
		}
	}
	return len(s.AppsOfProject(project)) > 0
}

func (ed releaseEditor) forgetOldestDeleted() {
	deleted := slices.DeleteFunc(slices.Collect(radix.Values(ed.state.projects)), func(p *Project) bool { return p.Deleted == 0 })
	if len(deleted) > maxDeletedProjects {
		oldest := slices.MinFunc(deleted, func(a, b *Project) int { return cmp.Compare(a.Deleted, b.Deleted) })
		ed.state.projects = remove(ed.state.projects, oldest.Name)
	}
}

// staysUnsettled reports whether a release keeps its outcome after a step in the rollout of one app. It stops at the first app
// that the release waits for, so that the rollouts of a large project do not each judge all its apps.
func (s *State) staysUnsettled(r StoredRelease, changedApp string) bool {
	outcomeOfApp := func(name string) topology.ReleaseOutcome {
		a, _ := s.App(name)
		outcome, _ := a.outcomeIn(r, r.Apps[name].Version)
		return outcome
	}
	if r.Outcome != topology.ReleaseUnderWay && r.Outcome != topology.ReleaseFailed || outcomeOfApp(changedApp) == topology.ReleaseFailed {
		return false
	}
	for name := range r.Apps { // order does not matter
		if outcomeOfApp(name) == topology.ReleaseUnderWay {
			return true
		}
	}
	return false
}

// outcomeOf judges the present release of a project by the state of its apps.
func (s *State) outcomeOf(r StoredRelease) (outcome topology.ReleaseOutcome, reason string) {
	outcome = topology.ReleaseDone
	for _, name := range slices.Sorted(maps.Keys(r.Apps)) {
		a, _ := s.App(name)
		switch ofApp, why := a.outcomeIn(r, r.Apps[name].Version); ofApp {
		case topology.ReleaseFailed:
			return ofApp, name + ": " + why
		case topology.ReleaseUnderWay:
			outcome = ofApp
		}
	}
	return outcome, ""
}

// FailsRelease reports whether r, the present release of the app's project, has failed because of this app.
func (a App) FailsRelease(r StoredRelease) bool {
	released, ok := r.Apps[a.Spec.Name]
	if !ok || r.Outcome != topology.ReleaseFailed {
		return false
	}
	outcome, _ := a.outcomeIn(r, released.Version)
	return outcome == topology.ReleaseFailed
}

// outcomeIn judges an app that has the given version in r. The app is the zero App if it was deleted. If the rollout of a
// secret has given it a later version meanwhile, that version counts.
func (a App) outcomeIn(r StoredRelease, version string) (topology.ReleaseOutcome, string) {
	rollout, run := a.Rollout, a.Job.Run
	wentBack := func(h Applied) bool {
		return h.Index > r.Index && h.Back || h.Outcome == topology.OutcomeRolledBack && (h.Index >= r.Index || h.Version == version)
	}
	switch {
	case a.Version != version && slices.ContainsFunc(a.History, wentBack):
		return topology.ReleaseFailed, cmp.Or(rollout.Reason, "it was rolled back")
	case a.Stopped && a.Stable != a.Version && r.Outcome == topology.ReleaseFailed:
		return topology.ReleaseFailed, r.Reason // a stop cures nothing
	case a.Version == "", a.Stopped && !a.AwaitsData, a.Spec.Schedule != "", a.Spec.Once && r.RollbackTo != 0:
		return topology.ReleaseDone, "" // the release has nothing to wait for
	case a.Spec.Once && run.Version == a.Version && run.Outcome == topology.RunFailed && a.RestartAt <= run.Index:
		return topology.ReleaseFailed, run.Why
	case rollout.Outcome == topology.OutcomeHeld:
		return topology.ReleaseFailed, rollout.Reason
	case a.Stable != a.Version, rollout.Outcome == "" && rollout.Back && !a.Spec.Once:
		return topology.ReleaseUnderWay, ""
	}
	return topology.ReleaseDone, ""
}

// restore takes the records of a snapshot for the projects that have no releases now. The others keep their history. A
// project that the restore has changed gets a release, and no number is used twice.
func (ed releaseEditor) restore(saved []Project) *topology.Rejected {
	for _, p := range saved {
		if err := p.check(); err != nil {
			return reject(topology.RejectInvalid, "restore %v", err)
		}
		if present := ed.state.Project(p.Name); len(present.Releases) == 0 {
			p.Last = max(p.Last, present.Last)
			ed.store(p)
		}
	}
	for _, name := range ed.changedProjects() {
		if len(ed.state.Project(name).Releases) > 0 {
			if r := ed.begin(BeginRelease{Project: name, Note: noteRestored}); r != nil {
				return r
			}
		}
	}
	return nil
}
