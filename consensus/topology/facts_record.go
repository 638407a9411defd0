package topology

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

const (
	maxDiffers = 64  // maximum number of changed fields recorded for one declaration
	maxPath    = 256 // maximum length of a changed field's path, in bytes
)

// Differs lists the changed fields of each intent, by kind and name. It is used only in
// events; Apply detects changes itself.
type Differs map[string][]string

// DiffersIn returns the paths of the changed fields in changes, limited in number and length for use in events.
func DiffersIn(changes []intent.Change) Differs {
	out := Differs{}
	for _, c := range changes {
		for _, f := range c.Fields[:min(len(c.Fields), maxDiffers)] {
			if key := c.Kind + "/" + c.Name; len(f.Path) <= maxPath {
				out[key] = append(out[key], f.Path)
			}
		}
	}
	return out
}

// Values of IntentFact.Op for requests other than declaring and removing.
const (
	OpStop     = "stop"
	OpStart    = "start"
	OpRestart  = "restart"
	OpRollback = "rollback"
	OpMove     = "move"
)

// IntentFact records that an intent was declared, changed or removed, or that an app was stopped, started, restarted,
// rolled back or moved.
type IntentFact struct {
	Op     string   `json:"op"`   // the operation: add, change or remove as in intent.Change, or an Op… constant
	Kind   string   `json:"kind"` // kind of declaration, such as intent.ChangeApp
	Name   string   `json:"name"`
	Fields []string `json:"fields,omitempty"` // the changed fields
	N      *int     `json:"n,omitempty"`      // set if the request is for one copy
	Reason string   `json:"reason,omitempty"` // the reason given, if a live program (a user's controller) made the change
}

// Values of HostFact.What.
const (
	HostJoined     = "joined"
	HostDraining   = "draining"
	HostDrained    = "drained"
	HostUndrained  = "undrained"
	HostConfigured = "configured"
)

// HostFact records that a host has joined, changed its drain state, or applied new host settings.
type HostFact struct {
	Name   string `json:"name"`
	What   string `json:"what"`             // what happened, such as HostJoined or HostDrained
	Copies int    `json:"copies,omitempty"` // number of copies on the host when its drain began
	ID     string `json:"id,omitempty"`     // the host's id; set only when it joins
}

// CopyFact records that a copy was placed on a host, removed from one, or moved between two.
type CopyFact struct {
	App     string         `json:"app"`
	N       int            `json:"n"`
	From    string         `json:"from,omitempty"` // host it was on, if any
	To      string         `json:"to,omitempty"`   // host it is on, if any
	Version string         `json:"version,omitempty"`
	Ports   map[string]int `json:"ports,omitempty"`
	Why     string         `json:"why,omitempty"`    // the planner's reason; empty if the other fields explain the change
	As      *CopyKey       `json:"as,omitempty"`     // the copy's new name, if a replacement has taken over
	Relief  *Relief        `json:"relief,omitempty"` // the copy that this one is to replace; nil if it is not a replacement
	Surge   bool           `json:"surge,omitempty"`
	// Run is true if the copy is a run of a job. For a scheduled run, the Due field holds its planned start time.
	Run  bool  `json:"run,omitempty"`
	Due  int64 `json:"due,omitempty"`
	Gone Gone  `json:"gone,omitempty"`
}

// Gone says why a copy was removed as a side effect: either its app was deleted, or its host left the mesh.
type Gone string

// The kinds of object whose deletion also removes copies.
const (
	GoneApp  Gone = "app"
	GoneHost Gone = "host"
)

// Key names the copy.
func (c CopyFact) Key() CopyKey { return CopyKey{App: c.App, N: c.N} }

// Values of RolloutFact.What.
const (
	RolloutBegan    = "started"
	RolloutStepped  = "progressed"
	RolloutFinished = "done"
	RolloutFailed   = "failed"
	RolloutBack     = "rolledback"
	RolloutHeld     = "held"
)

// RolloutFact records one step of a rollout. For a restart or a change of count, only a failure is recorded.
type RolloutFact struct {
	App     string `json:"app"`
	What    string `json:"what"` // one of the Rollout… names
	Version string `json:"version"`
	Other   string `json:"other,omitempty"` // the previous version when a rollout starts; the restored one after a rollback
	Phase   Phase  `json:"phase,omitempty"`
	Why     string `json:"why,omitempty"`
	Updated int    `json:"updated,omitempty"` // copies that have the version
	Want    int    `json:"want,omitempty"`    // declared copies
}

// RunFact is an event about a job. Usually it says that a run has ended. It can also say that scheduled runs were skipped;
// the Passed field then holds the reason.
type RunFact struct {
	App     string     `json:"app"`
	Of      uint64     `json:"of,omitempty"`
	Outcome RunOutcome `json:"outcome,omitempty"`
	Why     string     `json:"why,omitempty"`
	Again   bool       `json:"again,omitempty"` // whether the next run begins as this one ends
	Passed  string     `json:"passed,omitempty"`
	Overlap bool       `json:"overlap,omitempty"`
}

// factBuilder works out which events a command causes, by comparing the states before and after it.
type factBuilder struct {
	before *State
	state  *State // after the command
	tx     *txn
}

// recordFacts adds the events that a command causes to the transaction.
func (fb *factBuilder) recordFacts(c Command) {
	switch {
	case c.PutIntents != nil:
		fb.recordDeclarationChanges(c.PutIntents.Differs, c.PutIntents.Live.changeDescriptions())
	case c.Restore != nil:
		fb.recordDeclarationChanges(c.Restore.Differs, nil)
	case c.PutSecret != nil:
		fb.recordDeclarationChanges(c.PutSecret.changedFields(), nil)
	case c.PutCertificates != nil && c.PutCertificates.Rollout != nil:
		fb.recordDeclarationChanges(c.PutCertificates.Rollout.changedFields(), nil)
	case c.DeleteApp != nil || c.DeleteReflex != nil || c.DeleteSense != nil || c.DeleteTarget != nil || c.DeleteIngress != nil || c.DeleteNotify != nil || c.DeleteHostBlock != nil:
		fb.recordDeclarationChanges(nil, nil)
	case c.SetRunning != nil && c.SetRunning.Stopped:
		fb.recordAppOperation(OpStop, c.SetRunning.App, c.SetRunning.N)
	case c.SetRunning != nil:
		fb.recordAppOperation(OpStart, c.SetRunning.App, c.SetRunning.N)
	case c.RestartApp != nil:
		fb.recordAppOperation(OpRestart, c.RestartApp.App, c.RestartApp.N)
	case c.Rollback != nil:
		fb.recordAppOperation(OpRollback, c.Rollback.App, nil)
	case c.MoveCopy != nil:
		fb.recordAppOperation(OpMove, c.MoveCopy.App, &c.MoveCopy.N)
	case c.EnrolHost != nil:
		fb.tx.addFact(Fact{Host: &HostFact{Name: c.EnrolHost.Name, What: HostJoined, ID: c.EnrolHost.ID}})
	case c.SetDrain != nil:
		fb.recordDrain(*c.SetDrain)
	case c.SetRollout != nil:
		fb.recordRollout(*c.SetRollout)
	case c.RecordRuns != nil:
		fb.recordRuns(c.RecordRuns.Runs)
	}
	fb.recordPlacementChanges(c)
}

func (fb *factBuilder) recordAppOperation(op, app string, copyNumber *int) {
	fb.tx.addFact(Fact{Intent: &IntentFact{Op: op, Kind: intent.ChangeApp, Name: app, N: copyNumber}})
}

// declarationVersion identifies a declaration of any kind, with the log index of its last change.
type declarationVersion struct {
	kind, name string
	modified   uint64
}

func allDeclarationVersions(s *State) []declarationVersion {
	list := make([]declarationVersion, 0, s.apps.Len()+s.reflexes.Len()+s.senses.Len())
	for e := range radix.Values(s.apps) {
		list = append(list, declarationVersion{intent.ChangeApp, e.Spec.Name, e.Modified})
	}
	for _, k := range declarationKinds[1:] {
		for _, d := range k.all(s) {
			list = append(list, declarationVersion{d.kind, d.name, d.modified})
		}
	}
	return list
}

func (fb *factBuilder) recordDeclarationChanges(differs Differs, reasons map[string]string) {
	had := map[declarationVersion]bool{}
	for _, n := range allDeclarationVersions(fb.before) {
		n.modified = 0
		had[n] = true
	}

	for _, n := range allDeclarationVersions(fb.state) {
		op, modified := intent.OpAdd, n.modified
		n.modified = 0
		if had[n] {
			op = intent.OpChange
		}
		if delete(had, n); modified != fb.tx.index {
			continue
		}
		fields := differs[n.kind+"/"+n.name]
		fb.tx.addFact(Fact{Intent: &IntentFact{Op: op, Kind: n.kind, Name: n.name, Fields: fields[:min(len(fields), maxDiffers)], Reason: reasons[KeyOf(n.kind, n.name)]}})
	}

	// The entries that remain in the map are the declarations that the command removed.
	for _, n := range slices.SortedFunc(maps.Keys(had), func(a, b declarationVersion) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	}) {
		fb.tx.addFact(Fact{Intent: &IntentFact{Op: intent.OpRemove, Kind: n.kind, Name: n.name, Reason: reasons[KeyOf(n.kind, n.name)]}})
	}
}

// recordDrain queues an event when a host starts draining, becomes drained, or is undrained. Undraining is recorded only
// from feature level AccessLevel on.
func (fb *factBuilder) recordDrain(c SetDrain) {
	name := c.Host
	was, _ := fb.before.Host(name)
	now, _ := fb.state.Host(name)
	if was.Drain != DrainNone && now.Drain == DrainNone && fb.state.level >= AccessLevel {
		fb.tx.addFact(Fact{Host: &HostFact{Name: name, What: HostUndrained}})
	}
	if now.Drain == was.Drain || now.Drain == DrainNone {
		return
	}
	if now.Drain == DrainDrained {
		fb.tx.addFact(Fact{Host: &HostFact{Name: name, What: HostDrained}, Chain: now.DrainChain, Cause: Cause{Fact: was.Told}})
		return
	}
	fb.tx.addFact(Fact{Host: &HostFact{Name: name, What: HostDraining, Copies: len(fb.before.PlacementsOn(name))}, Chain: now.DrainChain, Cause: Cause{Event: c.Cause}})
}

// recordPlacementChanges records the copies that changed host, and the progress of rollouts.
func (fb *factBuilder) recordPlacementChanges(c Command) {
	moveOf := map[CopyKey]*Move{}
	for i := range c.moves() {
		moveOf[c.Place.Moves[i].Copy] = &c.Place.Moves[i]
	}

	rolled := map[string]bool{}
	for _, key := range slices.SortedFunc(maps.Keys(fb.tx.changedCopies), CompareKeys) {
		if fact, ok := fb.placementChangeFact(key, moveOf[key]); ok {
			fb.tx.addFact(fact)
		}
		old, had := fb.before.Placement(key)
		now, has := fb.state.Placement(key)
		if app, ok := fb.state.App(key.App); ok && has && c.Place != nil && app.Stable != "" && now.Version == app.Version && (!had || old.Version != now.Version) {
			rolled[key.App] = true
		}
	}

	for _, name := range slices.Sorted(maps.Keys(rolled)) {
		app, _ := fb.state.App(name)
		fb.tx.addFact(Fact{Rollout: fb.rolloutProgressFact(app, RolloutStepped), Cause: fb.causeOfAppChange(name)})
	}
}

// placementChangeFact builds the event for a copy that was placed, removed or moved. It returns false for other changes,
// such as a restart on the same host.
func (fb *factBuilder) placementChangeFact(key CopyKey, move *Move) (Fact, bool) {
	old, had := fb.before.Placement(key)
	now, has := fb.state.Placement(key)

	// A finished job keeps its placement. Treat that as unplaced, so that the next run is reported as a new placement.
	// Deleting the leftover placement is still reported.
	had, has = had && !(has && fb.before.Spent(old)), has && !fb.state.Spent(now)
	fact := CopyFact{App: key.App, N: key.N, From: old.Host, To: now.Host}
	left := old
	switch {
	case had && !has && !fb.tx.isPlaced(key):
		fb.describeRemovedCopy(&fact, old, move)
	case has && !had:
		fact.From, fact.Version, fact.Ports, fact.Relief, fact.Surge = "", now.Version, now.Ports, now.Relief, now.Surge
		if left = (Placement{}); now.Relief != nil {
			left, _ = fb.before.Placement(CopyKey{App: key.App, N: now.Relief.N})
		}
		app, _ := fb.state.App(key.App)
		if h, ok := app.Home(key.N); ok && h.Older != nil && h.Older.Index == fb.tx.index {
			fact.Why = EmptyReason(h.Older.Host)
		}
		fact.Run, fact.Due = app.Job.Run.Index != 0, app.Job.Run.Due
	case has && old.Host != now.Host:
		if fact.Why = old.Leaving; move != nil {
			fact.Why = clipReason(move.Reason)
		}
	default:
		return Fact{}, false
	}

	// Choose the most specific cause that is known.
	cause, chain := causeOfLeavingHost(fb.before, left)
	switch {
	case move != nil && move.Cause != "":
		cause = Cause{Event: move.Cause}
	case fact.Gone == GoneHost:
		cause = fb.hostRemovalCause(old.Host)
	case fact.Gone == GoneApp || fact.Why == "" && fact.Relief == nil:
		cause = fb.causeOfAppChange(key.App)
	}
	return Fact{Copy: &fact, Chain: chain, Cause: cause}, true
}

// describeRemovedCopy fills in the event for a removed placement. If a replacement copy has taken over, the event describes
// a move. Otherwise it says why the copy ended.
func (fb *factBuilder) describeRemovedCopy(fact *CopyFact, old Placement, move *Move) {
	if move != nil && move.As != nil {
		fact.To, fact.As, fact.Why = move.To, move.As, clipReason(move.Reason)
		return
	}
	fact.To, fact.Why, fact.Relief, fact.Surge = "", old.Leaving, old.Relief, old.Surge
	if _, ok := fb.state.apps.Get([]byte(old.App)); !ok {
		fact.Gone = GoneApp
	} else if fb.hostRemovalCause(old.Host) != (Cause{}) {
		fact.Gone = GoneHost
	}
}

// CompareKeys orders copies by app, then by number.
func CompareKeys(a, b CopyKey) int { return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.N, b.N)) }

// moves returns the moves of a Place command, or nil for other commands.
func (c Command) moves() []Move {
	if c.Place == nil {
		return nil
	}
	return c.Place.Moves
}

func (fb *factBuilder) recordRollout(c SetRollout) {
	e, _ := fb.before.App(c.App)
	was, now := e.Rollout, c.Rollout
	note := func(what, version, other, why string) {
		fact := fb.rolloutProgressFact(e, what)
		fact.Version, fact.Other, fact.Why, fact.Phase = version, other, why, now.Phase
		fb.tx.addFact(Fact{Rollout: fact, Cause: fb.causeOfAppChange(c.App)})
	}

	if was.Phase == "" && now.Phase != "" {
		note(RolloutBegan, now.Version, now.From, "")
	}
	if now.Reason != "" && was.Reason == "" {
		note(RolloutFailed, now.Version, "", now.Reason)
	}

	switch {
	case c.Revert:
	case now.Outcome == OutcomeHeld:
		note(RolloutHeld, now.Version, "", now.Reason)
	case now.Outcome == OutcomeRolledBack:
		note(RolloutBack, now.Failed, now.Version, now.Reason)
	case now.Outcome == OutcomeDone && now.Phase != "":
		note(RolloutFinished, now.Version, "", "")
	case was.Phase != "" && now.Phase != was.Phase:
		note(RolloutStepped, now.Version, "", "")
	}
}

// rolloutProgressFact builds a rollout event that says how many of the app's copies have the new version.
func (fb *factBuilder) rolloutProgressFact(a App, what string) *RolloutFact {
	fact := RolloutFact{App: a.Spec.Name, What: what, Version: a.Version, Phase: a.Rollout.Phase, Want: a.Spec.Copies()}
	perHost := 0
	for p := range entriesOfAppOrHost(fb.state.copies, a.Spec.Name) {
		if p.Version == a.Version {
			fact.Updated++
		}
		if !p.Surge {
			perHost++
		}
	}
	if a.Spec.PerHost {
		fact.Want = perHost
	}
	return &fact
}

func (fb *factBuilder) recordRuns(runs []RunRecord) {
	for _, r := range runs {
		if r.Outcome == RunDone || r.Outcome == RunFailed {
			p, _ := fb.before.Placement(CopyKey{App: r.App})
			fb.tx.addFact(Fact{Run: &RunFact{App: r.App, Of: r.Of, Outcome: r.Outcome, Why: r.Why, Again: r.Begin}, Cause: p.Cause})
		}
		if r.Passed != "" {
			fb.tx.addFact(Fact{Run: &RunFact{App: r.App, Of: r.Of, Passed: r.Passed, Overlap: r.Overlap}, Cause: fb.causeOfAppChange(r.App)})
		}
	}
}
