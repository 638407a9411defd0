package live

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	// Window is the time for which a change counts against LiveLimits.Changes.
	Window = 10 * time.Minute
	// pace is the least time between two changes, so that a burst of outputs spends few of them.
	pace = 4 * time.Second
)

// Input is an output with all that decides what becomes of it.
type Input struct {
	State   *topology.State
	Obs     topology.Observations
	Program topology.Program
	// Intents are those of the output: pinned, validated and normalized. Partial is set if it lacks
	// values, so that an absent intent is not to be removed.
	Intents intent.Intents
	Partial bool
	Run     Record // that gave the output; only for the reasons of changes
	HasData func(app string) bool
	// Understated reports whether the view may understate the load of an app, and why. It may be nil.
	Understated func(app string, state *topology.State, obs topology.Observations) (topology.Hold, bool)

	// Approved is the Pending of an earlier verdict that the user By has approved.
	Approved, By string
	// Rehearsal asks for the outcome after all waits, for a program that is yet to be applied.
	Rehearsal bool
}

// Verdict says which part of an output is applied now, and why the rest is not.
type Verdict struct {
	Put    *topology.PutIntents // nil: nothing changes now. The proposer adds Far, At and the record
	Target intent.Intents       // the whole set after Put
	Holds  []topology.Hold
	// Pending identifies the holds that an approval lifts; empty if there are none.
	Pending string

	lowers bool
}

// Governor holds the outputs of one program to its limits. It remembers for how long a lower count
// has been wanted. A new leader begins with a new one, which can only lengthen that wait. The zero
// value is ready.
type Governor struct {
	wishes           map[string]wishes
	changed, lowered time.Time
}

// Forget restarts the waits for lower counts. Call it while there is no good output.
func (g *Governor) Forget() { g.wishes = nil }

// Committed notes that the Put of v has been committed.
func (g *Governor) Committed(v Verdict, now time.Time) {
	if g.changed = now; v.lowers {
		g.lowered = now
	}
}

// Decide returns the verdict on an output. now is a reading of a monotonic clock.
func (g *Governor) Decide(in Input, now time.Time) Verdict {
	if hold, ok := wholeHold(in); ok {
		g.Forget()
		return Verdict{Target: in.State.Declared(in.Program.Set), Holds: []topology.Hold{hold}}
	}
	v := g.decide(in, false, now)
	if v.Pending != "" && v.Pending == in.Approved {
		v = g.decide(in, true, now)
	}
	return v
}

// wholeHold returns the reason why no part of an output is applied, whatever it declares.
func wholeHold(in Input) (topology.Hold, bool) {
	if shut, _ := planner.Gate(in.State, in.Obs); shut || in.Obs.GateShut {
		return topology.Hold{Kind: topology.HoldGate, Why: "the failure gate is shut"}, true
	}
	if in.Obs.Freeze.All {
		return topology.Hold{Kind: topology.HoldFrozen, Why: "the mesh is frozen"}, true
	}
	for _, key := range topology.KeysOf(in.Intents) {
		switch set, exists := in.State.SetOf(key); {
		case !exists || set == in.Program.Set || set == "" && in.Rehearsal:
		case set == "":
			return topology.Hold{Kind: topology.HoldFailed, Why: key + " was declared outside of the program; apply the program again to hand it over"}, true
		default:
			return topology.Hold{Kind: topology.HoldFailed, Why: fmt.Sprintf("%s belongs to the set %s; choose another name, or move it to this set with ganglion apply --set %s --take", key, set, in.Program.Set)}, true
		}
	}
	return topology.Hold{}, false
}

func (g *Governor) decide(in Input, approved bool, now time.Time) Verdict {
	d := newDraft(in, g, approved, now)
	d.apps()
	d.rules()
	g.wishes = d.wishes
	v := Verdict{Target: sorted(d.target), Holds: d.holds, lowers: d.lowers}
	if changes := intent.Diff(d.before, d.after); len(changes) > 0 {
		v.Put = put(in, d.after, changes, Sum(v.Target))
		if approved {
			v.Put.Live.Decision.ApprovedBy = in.By
		} else if hold, ok := g.wait(in, v.Put.Live, now); ok && !in.Rehearsal {
			v.Put, v.Holds = nil, append(v.Holds, hold)
		}
	}
	pending := d.asked
	for _, h := range v.Holds {
		if h.Kind != topology.HoldApproval {
			h.Why = "" // it has the time that is left
		}
		if h.Approvable() {
			pending = append(pending, h)
		}
	}
	if len(pending) > 0 {
		v.Pending = Hash(pending)
	}
	return v
}

// wait returns the reason why a program may not make a change now.
func (g *Governor) wait(in Input, step *topology.LiveStep, now time.Time) (topology.Hold, bool) {
	spent, before := in.Program.Spent, 0
	for _, s := range spent {
		if s.Result == step.Result {
			before++
		}
	}
	onlyRaises := !slices.ContainsFunc(step.Decision.Changes, func(c topology.LiveChange) bool {
		return c.Op != intent.OpChange || c.To <= c.From || len(c.Fields) > 0
	})
	// A request may wait in the ingress for the first copy.
	wakes := onlyRaises && slices.ContainsFunc(step.Decision.Changes, func(c topology.LiveChange) bool { return c.From == 0 })
	switch first := step.Decision.Changes[0]; {
	case before >= 2 && !onlyRaises:
		return topology.Hold{Kind: topology.HoldFlips, Why: fmt.Sprintf("its output flips: it returns to the same declaration of %s %s for the third time in ten minutes", first.Kind, first.Name)}, true
	case len(spent) >= in.Program.Limits.Changes:
		return topology.Hold{Kind: topology.HoldLimit, Why: fmt.Sprintf("it has reached its limit of %d changes in ten minutes; the next follows in %s, and m.Limits allows more with Changes",
			in.Program.Limits.Changes, roughly(Window-in.Obs.Spent[spent[0].Index]))}, true
	case !g.changed.IsZero() && now.Sub(g.changed) < pace && !wakes:
		return topology.Hold{Kind: topology.HoldPace, Why: "its last change was a moment ago"}, true
	}
	return topology.Hold{}, false
}

// Expired returns the command that frees the changes of a program that have left the Window.
func Expired(p topology.Program, obs topology.Observations) (topology.SetProgram, bool) {
	c := topology.SetProgram{Set: p.Set, Op: topology.ProgramExpire}
	for _, s := range p.Spent {
		if obs.Spent[s.Index] >= Window {
			c.Through = s.Index
		}
	}
	return c, c.Through != 0
}

// put returns the command for changes. after holds the new form of the intents that they name.
func put(in Input, after intent.Intents, changes []intent.Change, result string) *topology.PutIntents {
	step := &topology.LiveStep{After: in.Program.Modified, Result: result}
	c := &topology.PutIntents{Set: in.Program.Set, Live: step, Differs: topology.DiffersIn(changes), Expect: map[string]uint64{}}
	counts := map[string]int{}
	for _, a := range after.Apps {
		counts[a.Name] = a.Copies()
	}
	why, earlier := newReasons(in), planner.EarlierData(in.State, in.Obs, after)
	changed := map[string]bool{}
	for _, change := range changes {
		key := topology.KeyOf(change.Kind, change.Name)
		changed[key], c.Expect[key] = true, in.State.ModifiedOf(key)
		if change.Op == intent.OpRemove {
			step.Remove = append(step.Remove, key)
		}
		if len(step.Decision.Changes) == topology.MaxLiveChanges {
			step.Decision.More++
			continue
		}
		stored, exists := in.State.App(key)
		line := topology.LiveChange{Op: change.Op, Kind: change.Kind, Name: change.Name, To: counts[key]}
		if exists {
			line.From = stored.Spec.Copies()
		}
		for _, f := range change.Fields {
			if change.Op == intent.OpChange && f.Path != "count" && len(line.Fields) < intent.MaxReasons {
				line.Fields = append(line.Fields, OneLine(f.Path))
			}
		}
		line.Because = why.of(line)
		if i := slices.IndexFunc(earlier, func(text string) bool { return strings.HasPrefix(text, key+"/") }); i >= 0 {
			line.Because = OneLine(strings.TrimPrefix(line.Because+"; "+earlier[i], "; "))
		}
		step.Decision.Changes = append(step.Decision.Changes, line)
	}
	// An unchanged app must stay out: declaring it again would retry its held rollout.
	c.Intents.Apps = slices.DeleteFunc(after.Apps, func(a intent.App) bool { return !changed[a.Name] })
	c.Intents.Reflexes = slices.DeleteFunc(after.Reflexes, func(r intent.Reflex) bool { return !changed[topology.ReflexKey(r.Name)] })
	c.Intents.Senses = slices.DeleteFunc(after.Senses, func(x intent.Sense) bool { return !changed[topology.SenseKey(x.Name)] })
	return c
}

// OneLine returns a program's text in a form that can be stored and shown.
func OneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, topology.Clip(text))
}

// Hash returns a short hash of the JSON of v.
func Hash[T intent.Intents | intent.ViewData | []topology.Hold](v T) string {
	sum := sha256.New()
	_ = json.NewEncoder(sum).Encode(v) // these types hold nothing that JSON lacks
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// roughly formats a wait for people.
func roughly(d time.Duration) string {
	if d > time.Minute {
		d = (d + time.Minute - 1).Truncate(time.Minute)
	}
	return intent.Duration(max(d.Round(time.Second), time.Second)).String()
}

// withStoredSecrets keeps the versions of the secrets that an app has. A new value is rolled out
// by ganglion secret, not by the next output.
func withStoredSecrets(spec, stored intent.App) intent.App {
	spec.Secrets = maps.Clone(spec.Secrets)
	for name, use := range spec.Secrets { // order does not matter
		if old, ok := stored.Secrets[name]; ok && old.Certificate == use.Certificate {
			use.Version = old.Version
			spec.Secrets[name] = use
		}
	}
	return spec
}
