package reflexer

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// outcomeRecorder turns the outcomes of rules into events and webhooks.
type outcomeRecorder struct {
	self        *mesh.Self
	assignments mesh.Assignments
	emit        func(eventlog.Draft) events.Event
	history     *copyHistory
	stages      *stageTracker
	throttles   *throttles
	claims      *addressClaims
	userSenses  *userDefinedSenses
	incidents   *peerIncidents
	log         *slog.Logger

	webhooks *webhookSender
}

// record emits an outcome as an event, with one write and no flush, and queues the webhooks of a finished action.
func (r *outcomeRecorder) record(outcome ruleOutcome) {
	r.stages.recordOutcome(outcome)
	rule, app := admit.SplitRule(baseRuleName(outcome.Rule))
	target := ""
	if outcome.Target != (reflexes.Target{}) {
		target = outcome.Target.String()
	}

	var data events.Payload
	switch outcome.Kind {
	case reflexes.Finished:
		fired := events.ReflexFired{
			Rule: rule, App: app, Target: target, Act: uint64(outcome.Act), Facts: factValuesByVariable(outcome.Facts, outcome.Target), Action: outcome.Action,
			Emits: eventsToEmit(outcome.Tells), Result: "ok",
		}
		if fired.Output = outcome.Detail; !outcome.OK {
			fired.Result, fired.Output = outcome.Detail, ""
		}
		if outcome.Acted > 0 && outcome.Sensed > 0 {
			fired.SensedToActedUS = max(outcome.Acted-outcome.Sensed, 0).Microseconds()
		}
		data = fired
	case reflexes.Observed:
		data = events.ReflexObserved{
			Rule: rule, App: app, Target: target, Facts: factValuesByVariable(outcome.Facts, outcome.Target),
			Action: outcome.Action, Reason: describeWhyNotActed(outcome.Outcome),
		}
	case reflexes.Cleared:
		r.throttles.triggerReconcile()
		r.claims.triggerReconcile()
		if outcome.Target.Scope == reflexes.ScopePeer {
			wakeup.Send(r.incidents.wake)
		}
		data = events.ReflexCleared{Rule: rule, App: app, Target: target, HeldMS: outcome.Held.Milliseconds()}
	case reflexes.Suppressed, reflexes.Undecided, reflexes.Exhausted, reflexes.Off:
		data = events.ReflexSuppressed{
			Rule: rule, App: app, Target: target, Facts: factValuesByVariable(outcome.Facts, outcome.Target),
			Action: outcome.Action, Reason: describeWhyNotActed(outcome.Outcome), NeedsHuman: outcome.NeedsHuman(),
		}
	default:
		return // the start of an action has no event; one is emitted when it finishes
	}

	d := eventlog.New(eventlog.ReflexSubject(rule, r.self.Name), data).With(r.causeOf(outcome), r.assignments.Current().Index)
	if outcome.Act != 0 {
		d.ID = r.history.takeEventID(outcome.Act)
	}
	// Tag the event with the rules that led to it, so that it cannot trigger them again in a loop.
	e := r.emit(d.Along(cmp.Or(stripVersionSuffixes(outcome.Chain), baseRuleName(outcome.Rule))))
	if outcome.Kind == reflexes.Finished && e.ID != "" {
		r.webhooks.enqueue(e, outcome)
	}
}

// causeOf returns the id of the event that led to an outcome, if it is known.
func (r *outcomeRecorder) causeOf(outcome ruleOutcome) string {
	heard := slices.IndexFunc(outcome.Facts, func(f reflexes.Reading) bool { return f.Var == reflexes.SenseCount || f.Var == reflexes.SenseSubject })
	switch {
	case outcome.Kind == reflexes.Cleared:
		return ""
	case heard >= 0:
		return r.userSenses.lastEventID(outcome.Facts[heard].Target.Name, outcome.Sensed)
	case outcome.Target.Scope == reflexes.ScopeCopy:
		return r.history.triggerEventID(outcome.Target.Name)
	case outcome.Target.Scope == reflexes.ScopeSense:
		return r.userSenses.lastEventID(outcome.Target.Name, outcome.Sensed)
	}
	return ""
}

// recordRuleOff logs a warning and emits an event for a rule that is disabled on this host. Either this release cannot
// compile the rule, or this host cannot perform its action.
func (r *outcomeRecorder) recordRuleOff(name string, why error) {
	r.log.Warn("a reflex is off on this host", "reflex", name, "error", why)
	r.record(ruleOutcome{Outcome: reflexes.Outcome{
		Kind: reflexes.Suppressed, Reason: reflexes.ReasonIncapable, Rule: name, Target: reflexes.Host(), Detail: why.Error(),
	}})
}

// recordUndeliveredWebhook emits an event for a webhook that could not be delivered.
func (r *outcomeRecorder) recordUndeliveredWebhook(h webhook, err error) {
	rule, app := admit.SplitRule(h.rule)
	data := events.ReflexSuppressed{
		Rule: rule, App: app, Target: h.target, Facts: map[string]json.RawMessage{}, Action: fmt.Sprintf("webhook(%q)",
			h.url), Reason: "not delivered: " + err.Error(),
	}
	r.emit(eventlog.New(eventlog.ReflexSubject(rule, r.self.Name), data).With(h.id, r.assignments.Current().Index).Along(h.chain))
}

// describeWhyNotActed describes why a rule did not act, including how often that happened and when the rule is tried again.
func describeWhyNotActed(o reflexes.Outcome) string {
	s := o.Reason.String()
	if o.Kind == reflexes.Undecided && o.Var != 0 {
		s = o.VarName() + " is not known"
	}
	if o.Detail != "" {
		s += " (" + o.Detail + ")"
	}
	if o.Since > 1 {
		s += fmt.Sprintf("; %d times", o.Since)
	}
	if o.Retry > o.At {
		s += "; tried again in " + (o.Retry - o.At).Round(time.Millisecond).String()
	}
	return s
}

// factValuesByVariable returns the values that a rule saw, by variable.
func factValuesByVariable(facts []reflexes.Reading, ruleTarget reflexes.Target) map[string]json.RawMessage {
	out := map[string]json.RawMessage{}
	for _, f := range facts {
		if v, err := f.Value.MarshalJSON(); err == nil {
			out[reflexes.VariableName(f.Var, f.Target, ruleTarget)] = v
		}
	}
	return out
}

func eventsToEmit(actions []intent.Action) (out []events.ReflexEmit) {
	for _, a := range actions {
		if a.Op == "emit" {
			out = append(out, events.ReflexEmit{Name: a.Target, Severity: a.Args["severity"]})
		}
	}
	return out
}
