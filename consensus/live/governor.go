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
	// minChangeInterval is the minimum time between two changes, so that a burst of outputs uses little of the rate limit.
	minChangeInterval = 4 * time.Second
)

// Input holds one output of a live program, and everything that the Governor needs to decide on it.
type Input struct {
	State   *topology.State
	Obs     topology.Observations
	Program topology.Program
	// Intents holds the program's output, pinned, validated and normalized. Partial is set if the program lacked some
	// input values; an intent that is absent from the output is then not removed.
	Intents intent.Intents
	Partial bool
	Run     Record // the run that gave the output; used only to explain changes
	HasData func(app string) bool
	// Understated reports whether the view may understate the load of an app, and why. It may be nil.
	Understated func(app string, state *topology.State, obs topology.Observations) (topology.Hold, bool)

	// Approved is the Verdict.Pending value that a user has approved, and By names that user.
	Approved, By string
	// Rehearsal requests a preview for a program that is not applied yet. The verdict shows the outcome after all
	// waits.
	Rehearsal bool
}

// Verdict says which part of an output is applied now, and why the rest is not.
type Verdict struct {
	Put    *topology.PutIntents // the command to propose, or nil; the proposer adds Far, At and the run's record
	Target intent.Intents       // all declarations in the program's set once Put is applied
	Holds  []topology.Hold
	// Pending is a hash of the held-back changes that a user can approve, by passing it as Input.Approved. It is empty if
	// there are none.
	Pending string

	lowersCount bool
}

// Governor enforces the limits of one live program on its outputs. It remembers how long a lower count has been wanted.
// A new leader starts with a new Governor, which can only lengthen that wait. The zero value is ready.
type Governor struct {
	wantedCounts             map[string]countHistory
	lastChange, lastLowering time.Time
}

// Forget restarts the waiting periods for lower counts. Call it while the program has no valid output.
func (g *Governor) Forget() { g.wantedCounts = nil }

// Committed records that the command v.Put was committed, which starts the minimum interval before the next change.
func (g *Governor) Committed(v Verdict, now time.Time) {
	if g.lastChange = now; v.lowersCount {
		g.lastLowering = now
	}
}

// Decide returns the verdict on an output. now is a reading of a monotonic clock.
func (g *Governor) Decide(in Input, now time.Time) Verdict {
	if hold, ok := holdForWholeOutput(in); ok {
		g.Forget()
		return Verdict{Target: in.State.Declared(in.Program.Set), Holds: []topology.Hold{hold}}
	}
	v := g.decide(in, false, now)
	if v.Pending != "" && v.Pending == in.Approved {
		v = g.decide(in, true, now)
	}
	return v
}

// holdForWholeOutput returns the reason, if any, why none of a program's output may be applied: the failure gate is shut,
// the mesh is frozen, or one of its declarations has another owner.
func holdForWholeOutput(in Input) (topology.Hold, bool) {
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
	d.decideApps()
	d.decideReflexesAndSenses()
	g.wantedCounts = d.wantedCounts

	v := Verdict{Target: sortedByName(d.target), Holds: d.holds, lowersCount: d.lowersCount}
	if changes := intent.Diff(d.before, d.after); len(changes) > 0 {
		v.Put = buildPutIntents(in, d.after, changes, Sum(v.Target))
		if approved {
			v.Put.Live.Decision.ApprovedBy = in.By
		} else if hold, ok := g.rateLimitHold(in, v.Put.Live, now); ok && !in.Rehearsal {
			v.Put, v.Holds = nil, append(v.Holds, hold)
		}
	}

	pending := d.awaitedCounts
	for _, h := range v.Holds {
		if h.Kind != topology.HoldApproval {
			h.Why = "" // keep the hash stable: the text contains the remaining time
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

// rateLimitHold returns the hold that delays a change, if the output flips back and forth, exceeds the rate limit, or
// comes too soon after the last change.
func (g *Governor) rateLimitHold(in Input, step *topology.LiveStep, now time.Time) (topology.Hold, bool) {
	spent, repeats := in.Program.Spent, 0
	for _, s := range spent {
		if s.Result == step.Result {
			repeats++
		}
	}

	onlyRaises := !slices.ContainsFunc(step.Decision.Changes, func(c topology.LiveChange) bool {
		return c.Op != intent.OpChange || c.To <= c.From || len(c.Fields) > 0
	})
	// Scaling up from zero is not delayed, because a request may be waiting in the ingress for the first copy.
	scalesFromZero := onlyRaises && slices.ContainsFunc(step.Decision.Changes, func(c topology.LiveChange) bool { return c.From == 0 })
	switch first := step.Decision.Changes[0]; {
	case repeats >= 2 && !onlyRaises:
		return topology.Hold{Kind: topology.HoldFlips, Why: fmt.Sprintf("its output flips: it returns to the same declaration of %s %s for the third time in ten minutes", first.Kind, first.Name)}, true
	case len(spent) >= in.Program.Limits.Changes:
		return topology.Hold{Kind: topology.HoldLimit, Why: fmt.Sprintf("it has reached its limit of %d changes in ten minutes; the next follows in %s, and m.Limits allows more with Changes",
			in.Program.Limits.Changes, formatWait(Window-in.Obs.Spent[spent[0].Index]))}, true
	case !g.lastChange.IsZero() && now.Sub(g.lastChange) < minChangeInterval && !scalesFromZero:
		return topology.Hold{Kind: topology.HoldPace, Why: "its last change was a moment ago"}, true
	}
	return topology.Hold{}, false
}

// Expired returns the command that removes a program's changes older than Window from its rate limit, and reports
// whether there are any.
func Expired(p topology.Program, obs topology.Observations) (topology.SetProgram, bool) {
	c := topology.SetProgram{Set: p.Set, Op: topology.ProgramExpire}
	for _, s := range p.Spent {
		if obs.Spent[s.Index] >= Window {
			c.Through = s.Index
		}
	}
	return c, c.Through != 0
}

// buildPutIntents returns the command that applies changes. after holds the new form of the changed intents.
func buildPutIntents(in Input, after intent.Intents, changes []intent.Change, result string) *topology.PutIntents {
	step := &topology.LiveStep{After: in.Program.Modified, Result: result}
	c := &topology.PutIntents{Set: in.Program.Set, Live: step, Differs: topology.DiffersIn(changes), Expect: map[string]uint64{}}
	counts := map[string]int{}
	for _, a := range after.Apps {
		counts[a.Name] = a.Copies()
	}

	why, earlier := newChangeExplainer(in), planner.EarlierData(in.State, in.Obs, after)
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

		line.Because = why.explain(line)
		if i := slices.IndexFunc(earlier, func(text string) bool { return strings.HasPrefix(text, key+"/") }); i >= 0 {
			line.Because = OneLine(strings.TrimPrefix(line.Because+"; "+earlier[i], "; "))
		}
		step.Decision.Changes = append(step.Decision.Changes, line)
	}
	// Leave unchanged apps out of the command, because declaring an app again would retry a rollout that is on hold.
	c.Intents.Apps = slices.DeleteFunc(after.Apps, func(a intent.App) bool { return !changed[a.Name] })
	c.Intents.Reflexes = slices.DeleteFunc(after.Reflexes, func(r intent.Reflex) bool { return !changed[topology.ReflexKey(r.Name)] })
	c.Intents.Senses = slices.DeleteFunc(after.Senses, func(x intent.Sense) bool { return !changed[topology.SenseKey(x.Name)] })
	return c
}

// OneLine clips a text from a live program and replaces its unprintable characters, so that it can be stored and shown.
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
	_ = json.NewEncoder(sum).Encode(v) // encoding cannot fail for these types
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// formatWait formats a duration for people, rounded to seconds, or up to whole minutes if it is above one minute.
func formatWait(d time.Duration) string {
	if d > time.Minute {
		d = (d + time.Minute - 1).Truncate(time.Minute)
	}
	return intent.Duration(max(d.Round(time.Second), time.Second)).String()
}

// withStoredSecretVersions returns spec with the secret versions of the stored app. A new secret value is rolled out by
// ganglion secret, not by a program's next output.
func withStoredSecretVersions(spec, stored intent.App) intent.App {
	spec.Secrets = maps.Clone(spec.Secrets)
	for name, use := range spec.Secrets { // order does not matter
		if old, ok := stored.Secrets[name]; ok && old.Certificate == use.Certificate {
			use.Version = old.Version
			spec.Secrets[name] = use
		}
	}
	return spec
}
