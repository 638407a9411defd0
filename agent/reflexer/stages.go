package reflexer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// nextMark is the name suffix of a rule's new version, which is only observed while the former version is in force. No
	// declared name can have this suffix.
	nextMark = "+next"
	// stageScan is the interval at which this host searches for the targets of staged rules. It searches stageScans times
	// after each change of stage, while the leader chooses a first host.
	stageScan  = time.Second
	stageScans = 10
	// repairWindow is how long after a local repair (an action that needs no leader) a failure of this host is blamed on the
	// rule, if that rule is being rolled out in stages.
	repairWindow = time.Minute
)

// ruleRolloutTracker tracks, for the rules that are being rolled out in stages, whether they have a target on this host and
// whether they have failed here. It is safe for concurrent use.
type ruleRolloutTracker struct {
	assignments mesh.Assignments
	freeze      Freeze
	loop        *loop
	rules       *ruleSet
	reportNow   chan<- struct{} // cap 1: asks for a report to the leader, because its content has changed

	mu        sync.Mutex
	failures  map[reflexes.Version]string // the first failure of a version here
	hasTarget map[reflexes.Version]bool   // for each scanned version: whether it has a target here
	scanned   map[reflexes.Version]bool   // raw result of the last scan; "no target" enters hasTarget only after a second scan
	wake      chan struct{}               // cap 1: the stages have changed

	repaired map[reflexes.Version]time.Time // when each version was last about to make a local repair
}

// ruleVariant is one version of a declared reflex that this host compiles into a rule.
type ruleVariant struct {
	name   string
	reflex intent.Reflex
	stage  reflexes.Staging
}

// ruleVariants returns the rules for a declared reflex: the reflex itself and, where it is not yet
// in force, its former version.
func ruleVariants(d declaredReflex, stages []topology.RuleStage) []ruleVariant {
	name := api.RuleName(d.reflex.Name, d.app)
	i := slices.IndexFunc(stages, func(st topology.RuleStage) bool { return st.Rule == name })
	if i < 0 {
		return []ruleVariant{{name: name, reflex: d.reflex}}
	}
	st := stages[i]
	mine := reflexes.Staging{ID: st.Begun}
	if st.InForce {
		return []ruleVariant{{name, d.reflex, mine}}
	}
	if mine.Why = st.Why; st.Former == nil {
		return []ruleVariant{{name, d.reflex, mine}}
	}
	mine.Whole = true
	return []ruleVariant{{name: name, reflex: *st.Former}, {name + nextMark, d.reflex, mine}}
}

// baseRuleName returns the name of a rule without nextMark, the suffix of a version that is only observed.
func baseRuleName(name string) string { return strings.TrimSuffix(name, nextMark) }

// chainOfBaseRuleNames removes nextMark from all rule names in a chain of rules.
func chainOfBaseRuleNames(chain string) string { return strings.ReplaceAll(chain, nextMark, "") }

// stageOf returns the stage of a rule in the current assignments.
func (s *ruleRolloutTracker) stageOf(rule string) (topology.RuleStage, bool) {
	for _, st := range s.assignments.Current().Stages {
		if st.Rule == baseRuleName(rule) {
			return st, true
		}
	}
	return topology.RuleStage{}, false
}

// whyNotInForce returns why a version of a rule may not take mesh-wide actions on this host, or "". It uses the current
// state, not the state at the time of the firing.
func (s *ruleRolloutTracker) whyNotInForce(v reflexes.Version) string {
	st, staged := s.stageOf(v.Rule)
	switch {
	case !staged:
		return ""
	case v.Stage == 0 && st.Former != nil && !st.InForce:
		return "" // the former version is still in force
	case v.Stage != st.Begun:
		return "another version of it is in force here"
	case !st.InForce:
		return st.Why
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if wrong := s.failures[v]; wrong != "" {
		return "trouble here: " + wrong
	}
	return ""
}

// noteActionResult records a failed action of a staged rule.
func (s *ruleRolloutTracker) noteActionResult(ctx context.Context, o Order, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, ErrNotDone) {
		s.recordFailure(reflexes.Version{Rule: o.Rule, Stage: o.Stage}, "its act failed: "+err.Error())
	}
}

// noteOutcome records an outcome that counts against a staged rule.
func (s *ruleRolloutTracker) noteOutcome(t ruleOutcome) {
	v := reflexes.Version{Rule: t.Rule, Stage: t.Stage}
	switch {
	case t.Kind == reflexes.Off:
		s.recordFailure(v, t.Reason.String())
	case t.Kind == reflexes.Finished && t.Lost && !t.OK:
		s.recordFailure(v, t.Action+": "+t.Detail)
	case (t.Kind == reflexes.Exhausted || t.Kind == reflexes.Suppressed) && (t.Reason == reflexes.ReasonLimit || t.Reason == reflexes.ReasonCorrelated):
		s.recordFailure(v, t.Reason.String())
	}
}

// recordIfActionDidNotHelp records that the action of a staged rule has not helped here, while other hosts wait for it.
func (s *ruleRolloutTracker) recordIfActionDidNotHelp(a reflexes.Announcement) {
	if a.Many && a.Phase == reflexes.PhaseFailed {
		s.recordFailure(a.Version, reflexes.ReasonCorrelated.String())
	}
}

// recordFailure records a failure of a rule version that is on trial on this host. This host holds the version back at once,
// and a report notifies the leader.
func (s *ruleRolloutTracker) recordFailure(v reflexes.Version, why string) {
	if st, staged := s.stageOf(v.Rule); v.Stage == 0 || !staged || !st.InForce || st.Begun != v.Stage {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failures[v] == "" {
		s.failures[v] = clip.Text(why)
		wakeup.Send(s.reportNow)
	}
}

// noteLocalRepair notifies the leader that a rule version in a staged rollout is about to take an action that needs no
// permit (a local repair). It does not wait for the report to be delivered.
func (s *ruleRolloutTracker) noteLocalRepair(v reflexes.Version) {
	if v.Stage == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.repaired, func(_ reflexes.Version, at time.Time) bool { return time.Since(at) >= repairWindow })
	if _, reported := s.repaired[v]; !reported {
		wakeup.Send(s.reportNow)
	}
	s.repaired[v] = time.Now()
}

// run scans for the targets of staged rules until ctx ends.
func (s *ruleRolloutTracker) run(ctx context.Context) {
	for looks := stageScans; ; looks-- {
		wake := time.Hour
		if list := s.assignments.Current().Stages; len(list) > 0 || looks == stageScans {
			s.findTargets(ctx, list)
			wake = stageScan
		}
		if looks <= 0 {
			wake = time.Hour
		}

		timer := time.NewTimer(wake)
		select {
		case <-ctx.Done():
		case <-s.wake:
			looks = stageScans + 1
		case <-timer.C:
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}

// findTargets records which staged rules have a target here, and forgets finished stages.
func (s *ruleRolloutTracker) findTargets(ctx context.Context, stages []topology.RuleStage) {
	asked, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()

	has := map[reflexes.Version]bool{}
	for _, st := range stages {
		v := reflexes.Version{Rule: st.Rule, Stage: st.Begun}
		for _, name := range []string{st.Rule, st.Rule + nextMark} {
			list, known := s.loop.Explain(asked, name)
			if !known {
				return
			}
			if !s.rules.hasVersion(v) {
				break // the engine has not loaded it yet
			}
			has[v] = has[v] || slices.ContainsFunc(list, func(x reflexes.Explanation) bool { return x.State != "disabled" })
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	// The senses of a newly loaded rule may not have reported any target yet. So conclude that a rule has no target only on
	// its second scan.
	scanned := s.scanned
	s.scanned = maps.Clone(has)
	maps.DeleteFunc(has, func(v reflexes.Version, found bool) bool {
		_, again := scanned[v]
		return !found && !again
	})

	if !maps.Equal(s.hasTarget, has) {
		wakeup.Send(s.reportNow)
	}
	s.hasTarget = has
	for v := range s.failures {
		if !slices.ContainsFunc(stages, func(st topology.RuleStage) bool { return st.Rule == v.Rule && st.Begun == v.Stage }) {
			delete(s.failures, v)
		}
	}
}

// report returns the state of the staged rules for the leader.
func (s *ruleRolloutTracker) report() (out []topology.StageObs) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range s.assignments.Current().Stages {
		v := reflexes.Version{Rule: st.Rule, Stage: st.Begun}
		has, looked := s.hasTarget[v]
		repairing := time.Since(s.repaired[v]) < repairWindow
		if wrong := s.failures[v]; looked || wrong != "" || repairing {
			out = append(out, topology.StageObs{Rule: st.Rule, Begun: st.Begun, Has: has, Trouble: wrong, Repairing: repairing})
		}
	}
	return out
}

// recheckFreezeAndStage checks the freeze and the rule's stage again, just before a mesh-wide action.
func (s *ruleRolloutTracker) recheckFreezeAndStage(o Order, app string) error {
	if err := checkNotFrozen(s.freeze, app, false); err != nil {
		return err
	}
	if why := s.whyNotInForce(reflexes.Version{Rule: o.Rule, Stage: o.Stage}); why != "" {
		return notDoneError{errors.New("it is not in force on this host any more (" + why + ")")}
	}
	return nil
}
