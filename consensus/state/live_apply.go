package state

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// PutProgram is the command that installs or replaces a live program. The program starts
// unpaused, with its rate limit reset. It takes over the existing declarations named in the Adopt field, provided that they
// belong to no project yet.
type PutProgram struct {
	Spec  ProgramSpec `json:"spec"`
	Adopt []string    `json:"adopt,omitempty"`
}

// SetProgram is the command that pauses, resumes or deletes a live program, or refills its rate limit. The apps
// that the program has declared stay as they are.
type SetProgram struct {
	Set     string        `json:"set"`
	Op      LiveProgramOp `json:"op"`
	Through uint64        `json:"through,omitempty"` // for ProgramExpire: the log index of the last update to drop from the rate limit
}

// LiveProgramOp is the operation of a SetProgram command.
type LiveProgramOp string

// The operations on a live program.
const (
	ProgramPause  LiveProgramOp = "pause"
	ProgramResume LiveProgramOp = "resume"
	ProgramDelete LiveProgramOp = "delete"
	ProgramExpire LiveProgramOp = "expire" // refills the rate limit by forgetting the program's older updates
)

// LiveStep is attached to an apply that comes from a live program rather than from a user.
type LiveStep struct {
	// After is the Program.Modified index on which the decision is based. The command is rejected if that index has
	// changed.
	After    uint64       `json:"after"`
	Remove   []string     `json:"remove,omitempty"` // declarations to delete, by their keys (see KeyOf)
	Result   string       `json:"result,omitempty"` // hash of everything that the program will have declared after this apply
	Decision LiveDecision `json:"decision"`
}

// liveProgramEditor handles the commands for the live programs that the leader runs. It stores the
// programs and applies their output.
type liveProgramEditor struct {
	state *State
	tx    *txn
	apps  *appEditor
}

func (ed *liveProgramEditor) installOrReplace(c PutProgram) *topology.Rejected {
	spec := c.Spec
	if r := spec.check(); r != nil {
		return r
	}
	for _, arch := range slices.Sorted(maps.Keys(spec.Binaries)) {
		if r := checkRunPolicies(ed.state, "apply live program "+spec.Set, intent.App{Run: intent.Run{Artifact: spec.Binaries[arch]}}); r != nil {
			return r
		}
	}

	old, existed := ed.state.Program(spec.Set)
	if !existed && ed.state.programs.Len() >= MaxPrograms {
		return reject(topology.RejectLimit, "apply live program %s: the mesh has %d, the limit; delete one first", spec.Set, MaxPrograms)
	}
	for _, key := range c.Adopt {
		ed.adoptDeclaration(key, spec.Set)
	}

	ed.store(Program{ProgramSpec: spec, By: ed.tx.requester, Applied: ed.tx.index, Decisions: old.Decisions})
	ed.tx.queueEvent(OutboxEvent{Setting: &SettingChange{Setting: SettingLive, To: spec.Set + " applied"}})
	return nil
}

func (ed *liveProgramEditor) store(p Program) {
	p.Modified = ed.tx.index
	ed.state.programs, ed.tx.changed = insert(ed.state.programs, p.Set, &p), true
}

func (ed *liveProgramEditor) adoptDeclaration(key, programName string) {
	if currentSet, ok := ed.state.SetOf(key); !ok || currentSet != "" || onlyUsersMayDeclare(key) {
		return
	}
	if name, ok := strings.CutPrefix(key, ReflexKey("")); ok {
		r, _ := ed.state.Reflex(name)
		ed.apps.reflexes.put(r.Spec, programName)
	} else if name, ok := strings.CutPrefix(key, SenseKey("")); ok {
		x, _ := ed.state.Sense(name)
		ed.apps.senses.put(x.Spec, programName)
	} else {
		a, _ := ed.state.App(key)
		a.Set, a.Modified = programName, ed.tx.index
		ed.tx.setApp(a)
	}
}

// check checks the invariants of a stored program.
func (p ProgramSpec) check() *topology.Rejected {
	if err := syntax.CheckName(p.Set); err != nil {
		return reject(topology.RejectInvalid, "apply live program: set: %v", err)
	}
	if l := p.Limits; l.Changes < 1 || l.LowerAfter < 1 || l.MaxRemoved < 1 {
		return reject(topology.RejectInvalid, "apply live program %s: one of its limits is not positive", p.Set)
	}
	badPin := func(pin topology.Pin) bool {
		return len(pin.Source) > 2*syntax.MaxText || !syntax.ValidLayers(pin.Layers)
	}
	badDigest := func(p Package) bool { return !isDigest(packageDigest(p.Run())) }
	if n := len(p.Binaries); n == 0 || n > syntax.MaxPlatforms || len(p.Pins) > intent.MaxPins ||
		slices.ContainsFunc(p.Pins, badPin) || slices.ContainsFunc(p.Packages(), badDigest) {
		return reject(topology.RejectInvalid, "apply live program %s: it needs 1 to %d executables and at most %d pins, each with a digest",
			p.Set, syntax.MaxPlatforms, intent.MaxPins)
	}
	return nil
}

func (ed *liveProgramEditor) applyOperation(c SetProgram) *topology.Rejected {
	p, ok := ed.state.Program(c.Set)
	if !ok {
		return UnknownProgram(string(c.Op), c.Set)
	}
	emit := func(newState string) {
		ed.tx.queueEvent(OutboxEvent{Setting: &SettingChange{Setting: SettingLive, To: c.Set + " " + newState}})
	}
	switch c.Op {
	case ProgramPause, ProgramResume:
		if paused := c.Op == ProgramPause; paused != p.Paused {
			p.Paused = paused
			ed.store(p)
			emit(string(c.Op) + "d")
		}
	case ProgramDelete:
		ed.state.programs, ed.tx.changed = remove(ed.state.programs, c.Set), true
		emit("deleted")
	case ProgramExpire:
		p.Spent = slices.DeleteFunc(slices.Clone(p.Spent), func(s SpentChange) bool { return s.Index <= c.Through })
		ed.state.programs, ed.tx.changed = insert(ed.state.programs, c.Set, &p), true
	default:
		return reject(topology.RejectInvalid, "change live program %s: no such operation %q", c.Set, Clip(string(c.Op)))
	}
	return nil
}

// UnknownProgram returns the "not found" error for a live program.
func UnknownProgram(verb, set string) *topology.Rejected {
	return reject(topology.RejectUnknown, "%s live program %q: there is none of that name (ganglion live list)", Clip(verb), Clip(set))
}

// applyProgramOutput applies the declarations that a live program has output. The program's rate limit is checked here,
// in the state machine, so that a change of leader cannot reset it.
func (ed *liveProgramEditor) applyProgramOutput(c PutIntents) *topology.Rejected {
	step := *c.Live
	p, ok := ed.state.Program(c.Set)
	switch {
	case !ok:
		return UnknownProgram("run", c.Set)
	case p.Paused || p.Modified != step.After:
		return reject(topology.RejectConflict, "run live program %s: it has changed since index %d", p.Set, step.After)
	case len(p.Spent) >= p.Limits.Changes && step.Decision.ApprovedBy == "":
		return reject(topology.RejectConflict, "run live program %s: it has made %d changes in ten minutes", p.Set, len(p.Spent))
	case len(step.Decision.Record) > MaxRecord || len(step.Decision.Changes) > MaxLiveChanges || len(step.Result) > MaxID:
		return reject(topology.RejectLimit, "run live program %s: the record of its decision is too large", p.Set)
	}

	for _, key := range slices.Concat(KeysOf(c.Intents), step.Remove) {
		if set, exists := ed.state.SetOf(key); exists && set != p.Set || onlyUsersMayDeclare(key) {
			return reject(topology.RejectConflict, "run live program %s: %s is not in its project", p.Set, Clip(key))
		}
	}
	if r := ed.apps.checkUnchanged(c.Expect); r != nil {
		return r
	}

	ed.deleteDeclarations(step.Remove)
	c.Expect = nil
	if r := ed.apps.putIntents(c); r != nil {
		return r
	}
	ed.apps.stages.dropStagesOfRemovedRules()

	step.Decision.Index, step.Decision.At = ed.tx.index, ed.tx.proposedAtMS
	p.Spent = append(slices.Clone(p.Spent[max(0, len(p.Spent)-max(p.Limits.Changes-1, 0)):]), SpentChange{ed.tx.index, step.Result})
	p.Decisions = appendToBoundedHistory(p.Decisions, step.Decision)
	ed.store(p)
	return nil
}

func (ed *liveProgramEditor) deleteDeclarations(keys []string) {
	for _, key := range keys {
		if _, exists := ed.state.SetOf(key); !exists {
			continue
		}
		if name, ok := strings.CutPrefix(key, ReflexKey("")); ok {
			ed.apps.reflexes.drop(name)
		} else if name, ok := strings.CutPrefix(key, SenseKey("")); ok {
			ed.apps.senses.drop(name)
		} else {
			ed.apps.dropApp(key)
		}
	}
}

// appendToBoundedHistory returns a copy of list with d appended. It drops the oldest decisions beyond the limits on
// number and size.
func appendToBoundedHistory(list []LiveDecision, d LiveDecision) []LiveDecision {
	first, size := len(list), len(d.Record)
	for first > 0 && len(list)-first+1 < MaxDecisions && size+len(list[first-1].Record) <= maxRecordsBytes {
		first--
		size += len(list[first].Record)
	}
	return append(slices.Clone(list[first:]), d)
}

// restore replaces all programs with those of a snapshot. A program that already exists keeps its current history and
// rate limit, because a restore does not undo what has happened.
func (ed *liveProgramEditor) restore(saved []Program) *topology.Rejected {
	if len(saved) > MaxPrograms {
		return reject(topology.RejectLimit, "restore: the snapshot has %d live programs, the limit is %d", len(saved), MaxPrograms)
	}

	before := *ed.state
	ed.state.programs = New().programs
	for _, p := range saved {
		if r := p.check(); r != nil {
			return r
		}
		old, _ := before.Program(p.Set)
		p.Applied, p.Spent, p.Decisions = ed.tx.index, old.Spent, old.Decisions
		ed.store(p)
	}
	return nil
}

// programChanges lists the live programs that restoring a snapshot would add, change or remove, sorted by
// name.
func programChanges(s *State, saved []Program) (list []intent.Change) {
	ops := map[string]string{}
	for p := range radix.Values(s.programs) {
		ops[p.Set] = intent.OpRemove
	}
	for _, p := range saved {
		switch current, ok := s.Program(p.Set); {
		case !ok:
			ops[p.Set] = intent.OpAdd
		case current.Paused != p.Paused || !sameEncoding(current.ProgramSpec, p.ProgramSpec):
			ops[p.Set] = intent.OpChange
		default:
			delete(ops, p.Set)
		}
	}

	for _, set := range slices.Sorted(maps.Keys(ops)) {
		list = append(list, intent.Change{Op: ops[set], Kind: intent.ChangeLive, Name: set, Fields: []intent.FieldChange{}})
	}
	return list
}

// savedPrograms returns the live programs in the form that a restore needs. Their history and rate limit state are left
// out.
func (s *State) savedPrograms() (list []Program) {
	for p := range radix.Values(s.programs) {
		list = append(list, Program{ProgramSpec: p.ProgramSpec, By: p.By, Paused: p.Paused})
	}
	return list
}

// changeDescriptions returns the descriptions of a decision's changes, by key.
func (step *LiveStep) changeDescriptions() map[string]string {
	out := map[string]string{}
	if step != nil {
		for _, c := range step.Decision.Changes {
			out[KeyOf(c.Kind, c.Name)] = clipReason(c.String())
		}
	}
	return out
}

// Architectures returns the sorted CPU architectures for which the program has an executable.
func (p ProgramSpec) Architectures() []string { return slices.Sorted(maps.Keys(p.Binaries)) }
