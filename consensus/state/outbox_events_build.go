package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

const (
	maxChangedFields = 64  // maximum number of changed fields recorded for one declaration
	maxPath          = 256 // maximum length of a changed field's path, in bytes
)

// Differs lists the changed fields of each intent, by kind and name. It is used only in
// events; Apply detects changes itself.
type Differs map[string][]string

// ChangedFieldPaths returns the paths of the changed fields in changes, limited in number and length for use in events.
func ChangedFieldPaths(changes []intent.Change) Differs {
	out := Differs{}
	for _, c := range changes {
		for _, f := range c.Fields[:min(len(c.Fields), maxChangedFields)] {
			if key := c.Kind + "/" + c.Name; len(f.Path) <= maxPath {
				out[key] = append(out[key], f.Path)
			}
		}
	}
	return out
}

// Values of DeclarationEvent.Op for requests other than declaring and removing.
const (
	OpStop     = "stop"
	OpStart    = "start"
	OpRestart  = "restart"
	OpRollback = "rollback"
	OpMove     = "move"
)

// DeclarationEvent records that an intent was declared, changed or removed, or that an app was stopped, started, restarted,
// rolled back or moved.
type DeclarationEvent struct {
	Op     string   `json:"op"`   // the operation: add, change or remove as in intent.Change, or an Op… constant
	Kind   string   `json:"kind"` // kind of declaration, such as intent.ChangeApp
	Name   string   `json:"name"`
	Fields []string `json:"fields,omitempty"` // the changed fields
	N      *int     `json:"n,omitempty"`      // set if the request is for one copy
	Reason string   `json:"reason,omitempty"` // the reason given, if a live program made the change
}

// Values of HostEvent.What.
const (
	HostJoined     = "joined"
	HostDraining   = "draining"
	HostDrained    = "drained"
	HostUndrained  = "undrained"
	HostConfigured = "configured"
)

// HostEvent records that a host has joined, changed its drain state, or applied new host settings.
type HostEvent struct {
	Name   string `json:"name"`
	What   string `json:"what"`             // what happened, such as HostJoined or HostDrained
	Copies int    `json:"copies,omitempty"` // number of copies on the host when its drain began
	ID     string `json:"id,omitempty"`     // the host's id; set only when it joins
}

// PlacementEvent records that a copy was placed on a host, removed from one, or moved between two.
type PlacementEvent struct {
	App     string            `json:"app"`
	N       int               `json:"n"`
	From    string            `json:"from,omitempty"` // host it was on, if any
	To      string            `json:"to,omitempty"`   // host it is on, if any
	Version string            `json:"version,omitempty"`
	Ports   map[string]int    `json:"ports,omitempty"`
	Why     string            `json:"why,omitempty"`    // the planner's reason; empty if the other fields explain the change
	As      *topology.CopyKey `json:"as,omitempty"`     // the copy's new name, if a replacement has taken over
	Relief  *Relief           `json:"relief,omitempty"` // the copy that this one is to replace; nil if it is not a replacement
	Surge   bool              `json:"surge,omitempty"`
	// Run is true if the copy is a run of a job. For a scheduled run, the Due field holds its planned start time.
	Run  bool              `json:"run,omitempty"`
	Due  int64             `json:"due,omitempty"`
	Gone RemovedObjectKind `json:"gone,omitempty"`
}

// RemovedObjectKind says why a copy was removed as a side effect: either its app was deleted, or its host left the mesh.
type RemovedObjectKind string

// The kinds of object whose deletion also removes copies.
const (
	GoneApp  RemovedObjectKind = "app"
	GoneHost RemovedObjectKind = "host"
)

// Key names the copy.
func (e PlacementEvent) Key() topology.CopyKey { return topology.CopyKey{App: e.App, N: e.N} }

// Values of RolloutEvent.What.
const (
	RolloutBegan    = "started"
	RolloutStepped  = "progressed"
	RolloutFinished = "done"
	RolloutFailed   = "failed"
	RolloutBack     = "rolledback"
	RolloutHeld     = "held"
)

// RolloutEvent records one step of a rollout. For a restart or a change of count, only a failure is recorded.
type RolloutEvent struct {
	App     string         `json:"app"`
	What    string         `json:"what"` // one of the Rollout… names
	Version string         `json:"version"`
	Other   string         `json:"other,omitempty"` // the previous version when a rollout starts; the restored one after a rollback
	Phase   topology.Phase `json:"phase,omitempty"`
	Why     string         `json:"why,omitempty"`
	Updated int            `json:"updated,omitempty"` // copies that have the version
	Want    int            `json:"want,omitempty"`    // declared copies
}

// JobRunEvent is an event about a job. Usually it says that a run has ended. It can also say that scheduled runs were skipped;
// the Passed field then holds the reason.
type JobRunEvent struct {
	App     string              `json:"app"`
	Of      uint64              `json:"of,omitempty"`
	Outcome topology.RunOutcome `json:"outcome,omitempty"`
	Why     string              `json:"why,omitempty"`
	Again   bool                `json:"again,omitempty"` // whether the next run begins as this one ends
	Passed  string              `json:"passed,omitempty"`
	Overlap bool                `json:"overlap,omitempty"`
}

// eventBuilder works out which events a command causes, by comparing the states before and after it.
type eventBuilder struct {
	before *State
	state  *State // after the command
	tx     *txn
}

// recordEvents adds the events that a command causes to the transaction.
func (eb *eventBuilder) recordEvents(c Command) {
	switch {
	case c.PutIntents != nil:
		eb.recordDeclarationChanges(c.PutIntents.Differs, c.PutIntents.Live.changeDescriptions())
	case c.Restore != nil:
		eb.recordDeclarationChanges(c.Restore.Differs, nil)
	case c.PutSecret != nil:
		eb.recordDeclarationChanges(c.PutSecret.changedFields(), nil)
	case c.PutCertificates != nil && c.PutCertificates.Rollout != nil:
		eb.recordDeclarationChanges(c.PutCertificates.Rollout.changedFields(), nil)
	case c.DeleteApp != nil || c.DeleteReflex != nil || c.DeleteSense != nil || c.DeleteTarget != nil ||
		c.DeleteIngress != nil || c.DeleteNotify != nil || c.DeleteHostBlock != nil:
		eb.recordDeclarationChanges(nil, nil)
	case c.SetRunning != nil && c.SetRunning.Stopped:
		eb.recordAppOperation(OpStop, c.SetRunning.App, c.SetRunning.N)
	case c.SetRunning != nil:
		eb.recordAppOperation(OpStart, c.SetRunning.App, c.SetRunning.N)
	case c.RestartApp != nil:
		eb.recordAppOperation(OpRestart, c.RestartApp.App, c.RestartApp.N)
	case c.Rollback != nil:
		eb.recordAppOperation(OpRollback, c.Rollback.App, nil)
	case c.MoveCopy != nil:
		eb.recordAppOperation(OpMove, c.MoveCopy.App, &c.MoveCopy.N)
	case c.EnrolHost != nil:
		eb.tx.queueEvent(OutboxEvent{Host: &HostEvent{Name: c.EnrolHost.Name, What: HostJoined, ID: c.EnrolHost.ID}})
	case c.SetDrain != nil:
		eb.recordDrain(*c.SetDrain)
	case c.SetRollout != nil:
		eb.recordRollout(*c.SetRollout)
	case c.RecordRuns != nil:
		eb.recordJobRuns(c.RecordRuns.Runs)
	}
	eb.recordPlacementChanges(c)
}

func (eb *eventBuilder) recordAppOperation(op, app string, copyNumber *int) {
	eb.tx.queueEvent(OutboxEvent{Intent: &DeclarationEvent{Op: op, Kind: intent.ChangeApp, Name: app, N: copyNumber}})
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

func (eb *eventBuilder) recordDeclarationChanges(changedFields Differs, reasons map[string]string) {
	existedBefore := map[declarationVersion]bool{}
	for _, decl := range allDeclarationVersions(eb.before) {
		decl.modified = 0
		existedBefore[decl] = true
	}

	for _, decl := range allDeclarationVersions(eb.state) {
		op, modified := intent.OpAdd, decl.modified
		decl.modified = 0
		if existedBefore[decl] {
			op = intent.OpChange
		}
		if delete(existedBefore, decl); modified != eb.tx.index || eb.before.LastModifiedIndex(KeyOf(decl.kind, decl.name)) == modified {
			continue // unchanged, or changed by an earlier command of the same batch
		}
		fields := changedFields[decl.kind+"/"+decl.name]
		eb.tx.queueEvent(OutboxEvent{
			Intent: &DeclarationEvent{
				Op: op, Kind: decl.kind, Name: decl.name, Fields: fields[:min(len(fields), maxChangedFields)],
				Reason: reasons[KeyOf(decl.kind, decl.name)],
			},
		})
	}

	// The entries that remain in the map are the declarations that the command removed.
	for _, decl := range slices.SortedFunc(maps.Keys(existedBefore), func(a, b declarationVersion) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	}) {
		eb.tx.queueEvent(OutboxEvent{Intent: &DeclarationEvent{Op: intent.OpRemove, Kind: decl.kind, Name: decl.name, Reason: reasons[KeyOf(decl.kind, decl.name)]}})
	}
}

// recordDrain queues an event when a host starts draining, becomes drained, or is undrained. Undraining is recorded only
// from mesh level AccessLevel on.
func (eb *eventBuilder) recordDrain(c SetDrain) {
	name := c.Host
	oldHost, _ := eb.before.Host(name)
	newHost, _ := eb.state.Host(name)
	if oldHost.Drain != topology.DrainNone && newHost.Drain == topology.DrainNone && eb.state.level >= AccessLevel {
		eb.tx.queueEvent(OutboxEvent{Host: &HostEvent{Name: name, What: HostUndrained}})
	}
	if newHost.Drain == oldHost.Drain || newHost.Drain == topology.DrainNone {
		return
	}
	if newHost.Drain == topology.DrainDrained {
		eb.tx.queueEvent(OutboxEvent{Host: &HostEvent{Name: name, What: HostDrained}, Chain: newHost.DrainChain, Cause: Cause{Fact: oldHost.Told}})
		return
	}
	eb.tx.queueEvent(OutboxEvent{
		Host:  &HostEvent{Name: name, What: HostDraining, Copies: len(eb.before.PlacementsOn(name))},
		Chain: newHost.DrainChain, Cause: Cause{Event: c.Cause},
	})
}

// recordPlacementChanges records the copies that changed host, and the progress of rollouts.
func (eb *eventBuilder) recordPlacementChanges(c Command) {
	moveOf := map[topology.CopyKey]*topology.Move{}
	for i := range c.moves() {
		moveOf[c.Place.Moves[i].Copy] = &c.Place.Moves[i]
	}

	rolled := map[string]bool{}
	for _, key := range slices.SortedFunc(maps.Keys(eb.tx.changedCopies), CompareKeys) {
		if event, ok := eb.placementChangeEvent(key, moveOf[key]); ok {
			eb.tx.queueEvent(event)
		}
		old, wasPlaced := eb.before.Placement(key)
		current, isPlaced := eb.state.Placement(key)
		if app, ok := eb.state.App(key.App); ok && isPlaced && c.Place != nil && app.Stable != "" &&
			current.Version == app.Version && (!wasPlaced || old.Version != current.Version) {
			rolled[key.App] = true
		}
	}

	for _, name := range slices.Sorted(maps.Keys(rolled)) {
		app, _ := eb.state.App(name)
		eb.tx.queueEvent(OutboxEvent{Rollout: eb.rolloutProgressEvent(app, RolloutStepped), Cause: eb.causeOfAppChange(name)})
	}
}

// placementChangeEvent builds the event for a copy that was placed, removed or moved. It returns false for other changes,
// such as a restart on the same host.
func (eb *eventBuilder) placementChangeEvent(key topology.CopyKey, move *topology.Move) (OutboxEvent, bool) {
	old, wasPlaced := eb.before.Placement(key)
	current, isPlaced := eb.state.Placement(key)

	// A finished job keeps its placement. Treat that as unplaced, so that the next run is reported as a new placement.
	// Deleting the leftover placement is still reported, and so is its move with the job's files.
	if current.FilesFrom == 0 || !eb.state.IsFinishedJobRun(current) {
		wasPlaced, isPlaced = wasPlaced && !(isPlaced && eb.before.IsFinishedJobRun(old)), isPlaced && !eb.state.IsFinishedJobRun(current)
	}
	event := PlacementEvent{App: key.App, N: key.N, From: old.Host, To: current.Host}
	left := old
	switch {
	case wasPlaced && !isPlaced && !eb.tx.isPlaced(key):
		eb.describeRemovedCopy(&event, old, move)
	case isPlaced && !wasPlaced:
		event.From, event.Version, event.Ports, event.Relief, event.Surge = "", current.Version, current.Ports, current.Relief, current.Surge
		if left = (Placement{}); current.Relief != nil {
			left, _ = eb.before.Placement(topology.CopyKey{App: key.App, N: current.Relief.N})
		}
		app, _ := eb.state.App(key.App)
		if h, ok := app.DataLocation(key.N); ok && h.Older != nil && h.Older.Index == eb.tx.index {
			event.Why = DescribeStartWithoutData(h.Older.Host)
		}
		event.Run, event.Due = app.Job.Run.Index != 0, app.Job.Run.Due
	case isPlaced && old.Host != current.Host:
		if event.Why = old.Leaving; move != nil {
			event.Why = clipReason(move.Reason)
		}
	default:
		return OutboxEvent{}, false
	}

	// Choose the most specific cause that is known.
	cause, chain := causeOfLeavingHost(eb.before, left)
	switch {
	case move != nil && move.Cause != "":
		cause = Cause{Event: move.Cause}
	case event.Gone == GoneHost:
		cause = eb.hostRemovalCause(old.Host)
	case event.Gone == GoneApp || event.Why == "" && event.Relief == nil:
		cause = eb.causeOfAppChange(key.App)
	}
	return OutboxEvent{Copy: &event, Chain: chain, Cause: cause}, true
}

// describeRemovedCopy fills in the event for a removed placement. If a replacement copy has taken over, the event describes
// a move. Otherwise it says why the copy ended.
func (eb *eventBuilder) describeRemovedCopy(event *PlacementEvent, old Placement, move *topology.Move) {
	if move != nil && move.As != nil {
		event.To, event.As, event.Why = move.To, move.As, clipReason(move.Reason)
		return
	}
	event.To, event.Why, event.Relief, event.Surge = "", old.Leaving, old.Relief, old.Surge
	if _, ok := eb.state.apps.Get([]byte(old.App)); !ok {
		event.Gone = GoneApp
	} else if eb.hostRemovalCause(old.Host) != (Cause{}) {
		event.Gone = GoneHost
	}
}

// CompareKeys orders copies by app, then by number.
func CompareKeys(a, b topology.CopyKey) int {
	return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.N, b.N))
}

// moves returns the moves of a Place command, or nil for other commands.
func (c Command) moves() []topology.Move {
	if c.Place == nil {
		return nil
	}
	return c.Place.Moves
}

func (eb *eventBuilder) recordRollout(c SetRollout) {
	e, _ := eb.before.App(c.App)
	old, current := e.Rollout, c.Rollout
	emit := func(eventKind, version, other, why string) {
		event := eb.rolloutProgressEvent(e, eventKind)
		event.Version, event.Other, event.Why, event.Phase = version, other, why, current.Phase
		eb.tx.queueEvent(OutboxEvent{Rollout: event, Cause: eb.causeOfAppChange(c.App)})
	}

	if old.Phase == "" && current.Phase != "" {
		emit(RolloutBegan, current.Version, current.From, "")
	}
	if current.Reason != "" && old.Reason == "" {
		emit(RolloutFailed, current.Version, "", current.Reason)
	}

	switch {
	case c.Revert:
	case c.UndoRevert:
		emit(RolloutHeld, old.Failed, "", current.Reason)
	case current.Outcome == topology.OutcomeHeld:
		emit(RolloutHeld, current.Version, "", current.Reason)
	case current.Outcome == topology.OutcomeRolledBack:
		emit(RolloutBack, current.Failed, current.Version, current.Reason)
	case current.Outcome == topology.OutcomeDone && current.Phase != "":
		emit(RolloutFinished, current.Version, "", "")
	case old.Phase != "" && current.Phase != old.Phase:
		emit(RolloutStepped, current.Version, "", "")
	}
}

// rolloutProgressEvent builds a rollout event that says how many of the app's copies have the new version.
func (eb *eventBuilder) rolloutProgressEvent(a App, eventKind string) *RolloutEvent {
	event := RolloutEvent{App: a.Spec.Name, What: eventKind, Version: a.Version, Phase: a.Rollout.Phase, Want: a.Spec.Copies()}
	perHost := 0
	for p := range entriesOfAppOrHost(eb.state.copies, a.Spec.Name) {
		if p.Version == a.Version {
			event.Updated++
		}
		if !p.Surge {
			perHost++
		}
	}
	if a.Spec.PerHost {
		event.Want = perHost
	}
	return &event
}

func (eb *eventBuilder) recordJobRuns(runs []RunRecord) {
	for _, r := range runs {
		if r.Outcome == topology.RunDone || r.Outcome == topology.RunFailed {
			p, _ := eb.before.Placement(topology.CopyKey{App: r.App})
			eb.tx.queueEvent(OutboxEvent{Run: &JobRunEvent{App: r.App, Of: r.Of, Outcome: r.Outcome, Why: r.Why, Again: r.Begin}, Cause: p.Cause})
		}
		if r.Passed != "" {
			eb.tx.queueEvent(OutboxEvent{Run: &JobRunEvent{App: r.App, Of: r.Of, Passed: r.Passed, Overlap: r.Overlap}, Cause: eb.causeOfAppChange(r.App)})
		}
	}
}
