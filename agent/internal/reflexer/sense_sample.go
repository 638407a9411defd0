package reflexer

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// maxKeep limits how long a sense stays on after a single request for its reading.
const maxKeep = 10 * time.Minute

// Sample returns the latest readings of the named user-defined senses. Only senses that run a command are supported. It
// starts them if necessary, and keeps them on for the given time even if no rule needs them. A sense without a first
// reading yet is left out.
func (r *Runtime) Sample(names []string, keepRunningFor time.Duration) map[string]peerapi.SenseSample {
	facts := map[string]map[reflexes.VarID]reflexes.Reading{}
	for _, name := range names {
		facts[name] = map[reflexes.VarID]reflexes.Reading{}
	}
	for _, f := range r.rules.set.CurrentReadings() {
		if readings := facts[f.Target.Name]; readings != nil && f.Target.Scope == reflexes.ScopeSense {
			readings[f.Var] = f
		}
	}

	out := map[string]peerapi.SenseSample{}
	now := r.cfg.Mesh.Self.Uptime()
	for _, spec := range r.cfg.Assignments.Current().Senses {
		switch readings := facts[spec.Name]; {
		case readings == nil || len(spec.Command) == 0:
		case !r.cfg.AllowRun:
			out[spec.Name] = peerapi.SenseSample{Failed: r.actions.consents.checkAnyCommand(false).Error()}
		default:
			began := r.rules.keepSenseRunning(r.userSenses.runner, spec, now, min(keepRunningFor, maxKeep))
			if s, ok := sampleFromCommandResult(spec, readings, now, began); ok {
				out[spec.Name] = s
			}
		}
	}
	return out
}

// sampleFromCommandResult converts the latest result of a sense's command into an API sample: a number, a text or a failure. It
// returns false if the sense has only just started and has no result yet.
func sampleFromCommandResult(spec intent.Sense, readings map[reflexes.VarID]reflexes.Reading, now, startedAt reflexes.Uptime) (_ peerapi.SenseSample, ok bool) {
	status, value, text := readings[reflexes.SenseOK], readings[reflexes.SenseValue].Value, readings[reflexes.SenseText].Value
	timeout := spec.Timeout.Std() + firstReadingDelay
	switch cause := readings[reflexes.SenseError].Value; {
	case !status.Value.Known() && cause.Known():
		return peerapi.SenseSample{Failed: "its command gave no answer: " + cause.AsString()}, true
	case !status.Value.Known():
		return peerapi.SenseSample{Failed: "its command cannot be started; see the agent's log"}, now-startedAt > timeout
	case now-status.At > 2*spec.Every.Std()+timeout:
		return peerapi.SenseSample{Failed: "its last reading is outdated"}, true
	case status.Value != reflexes.Bool(true):
		return peerapi.SenseSample{Failed: "its command failed or timed out"}, true
	case value.Known():
		return peerapi.SenseSample{Value: value.AsFloat()}, true
	case text.Known():
		return peerapi.SenseSample{Text: text.AsString()}, true
	}
	return peerapi.SenseSample{Failed: "its command printed nothing"}, true
}

// senseKeepAlive keeps a user-defined sense running for a limited time, even if no rule needs it.
type senseKeepAlive struct {
	spec         intent.Sense
	began, until reflexes.Uptime
	end          *time.Timer
}

// keepSenseRunning makes a user-defined sense run for at least the given duration. The result is the time of the first such
// request since the sense's declaration last changed.
func (s *ruleSet) keepSenseRunning(userDefined *senses.UserSenses, spec intent.Sense, now reflexes.Uptime, duration time.Duration) (startedAt reflexes.Uptime) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := func() {
		userDefined.KeepRunning(slices.Collect(maps.Keys(s.requested)))
		s.enableNeededSenses()
	}

	last, running := s.requested[spec.Name]
	next := senseKeepAlive{spec: spec, began: now, until: max(last.until, now+duration)}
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
