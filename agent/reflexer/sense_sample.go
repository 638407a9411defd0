package reflexer

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// maxKeep limits how long a sensor stays on after a single request for its reading.
const maxKeep = 10 * time.Minute

// Sample returns the latest readings of the named user-defined sensors. Only sensors that run a command are supported. It
// starts them if necessary, and keeps them on for the given time even if no rule needs them. A sensor without a first
// reading yet is left out.
func (r *Runtime) Sample(names []string, keep time.Duration) map[string]api.SenseSample {
	facts := map[string]map[reflexes.VarID]reflexes.Fact{}
	for _, name := range names {
		facts[name] = map[reflexes.VarID]reflexes.Fact{}
	}
	for _, f := range r.rules.set.Known() {
		if of := facts[f.Target.Name]; of != nil && f.Target.Scope == reflexes.ScopeSense {
			of[f.Var] = f
		}
	}

	out := map[string]api.SenseSample{}
	now := r.cfg.Mesh.Self.Uptime()
	for _, spec := range r.cfg.Assignments.Current().Senses {
		switch of := facts[spec.Name]; {
		case of == nil || len(spec.Command) == 0:
		case !r.cfg.AllowRun:
			out[spec.Name] = api.SenseSample{Failed: runDisabledError(r.cfg.Source).Error()}
		default:
			began := r.rules.keepSenseRunning(r.userSenses.own, spec, now, min(keep, maxKeep))
			if s, ok := commandSenseSample(spec, of, now, began); ok {
				out[spec.Name] = s
			}
		}
	}
	return out
}

// commandSenseSample converts the latest result of a sensor's command into an API sample: a number, a text or a failure. It
// returns false if the sensor has only just started and has no result yet.
func commandSenseSample(spec intent.Sense, facts map[reflexes.VarID]reflexes.Fact, now, began reflexes.Boot) (_ api.SenseSample, ok bool) {
	status, value, text := facts[reflexes.SenseOK], facts[reflexes.SenseValue].Value, facts[reflexes.SenseText].Value
	timeout := spec.Timeout.Std() + firstReadingDelay
	switch {
	case !status.Value.Known():
		return api.SenseSample{Failed: "its command cannot be started; see the agent's log"}, now-began > timeout
	case now-status.At > 2*spec.Every.Std()+timeout:
		return api.SenseSample{Failed: "its last reading is outdated"}, true
	case status.Value != reflexes.Bool(true):
		return api.SenseSample{Failed: "its command failed or timed out"}, true
	case value.Known():
		return api.SenseSample{Value: value.AsFloat()}, true
	case text.Known():
		return api.SenseSample{Text: text.AsString()}, true
	}
	return api.SenseSample{Failed: "its command printed nothing"}, true
}

// senseRequest keeps a user-defined sensor running for a limited time, even if no rule needs it.
type senseRequest struct {
	spec         intent.Sense
	began, until reflexes.Boot
	end          *time.Timer
}

// keepSenseRunning makes a user-defined sensor run for at least the given duration. The result is the time of the first such
// request since the sensor's declaration last changed.
func (s *ruleSet) keepSenseRunning(own *senses.Own, spec intent.Sense, now reflexes.Boot, keep time.Duration) (began reflexes.Boot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := func() {
		own.Request(slices.Collect(maps.Keys(s.requested)))
		s.updateSenses()
	}

	last, running := s.requested[spec.Name]
	next := senseRequest{spec: spec, began: now, until: max(last.until, now+keep)}
	if reflect.DeepEqual(last.spec, spec) {
		next.began = last.began
	}

	until := next.until
	next.end = time.AfterFunc(until-now, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.requested[spec.Name].until == until { // skip the removal if a later request extended the time just as the timer fired
			delete(s.requested, spec.Name)
			changed()
		}
	})
	if s.requested[spec.Name] = next; running {
		last.end.Stop()
	} else {
		changed()
	}
	return next.began
}
