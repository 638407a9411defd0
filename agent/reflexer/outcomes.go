package reflexer

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// outcomeRecorder turns the outcomes of rules into events and webhooks.
type outcomeRecorder struct {
	self        *mesh.Self
	assignments mesh.Assignments
	emit        func(events.Draft) events.Event
	history     *copyHistory
	staging     *ruleRolloutTracker
	throttles   *throttles
	claims      *addressClaims
	userSenses  *userSenses
	log         *slog.Logger

	webhooks *webhookSender
}

// record emits an outcome as an event, with one write and no flush, and queues the webhooks of a finished action.
func (p *outcomeRecorder) record(t ruleOutcome) {
	p.staging.noteOutcome(t)
	rule, app := api.SplitRule(baseRuleName(t.Rule))
	target := ""
	if t.Target != (reflexes.Target{}) {
		target = t.Target.String()
	}

	var data events.Payload
	switch t.Kind {
	case reflexes.Finished:
		fired := events.ReflexFired{
			Rule: rule, App: app, Target: target, Act: uint64(t.Act), Facts: factValuesByVariable(t.Facts), Action: t.Action,
			Emits: emitActionsOf(t.Tells), Result: "ok",
		}
		if fired.Output = t.Detail; !t.OK {
			fired.Result, fired.Output = t.Detail, ""
		}
		if t.Acted > 0 && t.Sensed > 0 {
			fired.SensedToActedUS = max(t.Acted-t.Sensed, 0).Microseconds()
		}
		data = fired
	case reflexes.Observed:
		data = events.ReflexObserved{Rule: rule, App: app, Target: target, Facts: factValuesByVariable(t.Facts), Action: t.Action, Reason: describeWhyNotActed(t.Outcome)}
	case reflexes.Cleared:
		p.throttles.checkSoon()
		p.claims.checkSoon()
		data = events.ReflexCleared{Rule: rule, App: app, Target: target, HeldMS: t.Held.Milliseconds()}
	case reflexes.Suppressed, reflexes.Undecided, reflexes.Exhausted, reflexes.Off:
		data = events.ReflexSuppressed{
			Rule: rule, App: app, Target: target, Facts: factValuesByVariable(t.Facts), Action: t.Action, Reason: describeWhyNotActed(t.Outcome), NeedsHuman: t.NeedsHuman(),
		}
	default:
		return // the start of an action has no event; one is emitted when it finishes
	}

	d := events.New(events.ReflexSubject(rule, p.self.Name), data).With(p.causeOf(t), p.assignments.Current().Index)
	if t.Act != 0 {
		d.ID = p.history.takeEventID(t.Act)
	}
	// Tag the event with the rules that led to it, so that it cannot trigger them again in a loop.
	e := p.emit(d.Along(cmp.Or(chainOfBaseRuleNames(t.Chain), baseRuleName(t.Rule))))
	if t.Kind == reflexes.Finished && e.ID != "" {
		p.webhooks.enqueue(e, t)
	}
}

// causeOf returns the id of the event that led to an outcome, if it is known.
func (p *outcomeRecorder) causeOf(t ruleOutcome) string {
	switch {
	case t.Kind == reflexes.Cleared:
		return ""
	case t.Target.Scope == reflexes.ScopeCopy:
		return p.history.triggerEventID(t.Target.Name)
	case t.Target.Scope == reflexes.ScopeSense:
		return p.userSenses.lastEventID(t.Target.Name, t.Sensed)
	}
	return ""
}

// recordRuleOff logs a warning and emits an event for a rule that is disabled on this host. Either this release cannot
// compile the rule, or this host cannot perform its action.
func (p *outcomeRecorder) recordRuleOff(name string, why error) {
	p.log.Warn("a reflex is off on this host", "reflex", name, "error", why)
	p.record(ruleOutcome{Outcome: reflexes.Outcome{
		Kind: reflexes.Suppressed, Reason: reflexes.ReasonIncapable, Rule: name, Target: reflexes.Host(), Detail: why.Error(),
	}})
}

// recordUndeliveredWebhook emits an event for a webhook that could not be delivered.
func (p *outcomeRecorder) recordUndeliveredWebhook(h webhook, err error) {
	rule, app := api.SplitRule(h.rule)
	data := events.ReflexSuppressed{
		Rule: rule, App: app, Target: h.target, Facts: factValuesByVariable(nil), Action: fmt.Sprintf("webhook(%q)", h.url), Reason: "not delivered: " + err.Error(),
	}
	p.emit(events.New(events.ReflexSubject(rule, p.self.Name), data).With(h.id, p.assignments.Current().Index).Along(h.chain))
}

// describeWhyNotActed describes why a rule did not act, including how often that happened and when the rule is tried again.
func describeWhyNotActed(o reflexes.Outcome) string {
	s := o.Reason.String()
	if o.Kind == reflexes.Undecided && o.Var != 0 {
		s = o.Var.String() + " is not known"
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
func factValuesByVariable(facts []reflexes.Fact) map[string]json.RawMessage {
	out := map[string]json.RawMessage{}
	for _, f := range facts {
		if v, err := f.Value.MarshalJSON(); err == nil {
			out[f.Var.String()] = v
		}
	}
	return out
}

func emitActionsOf(actions []intent.Action) (out []events.ReflexEmit) {
	for _, a := range actions {
		if a.Op == "emit" {
			out = append(out, events.ReflexEmit{Name: a.Target, Severity: a.Args["severity"]})
		}
	}
	return out
}
