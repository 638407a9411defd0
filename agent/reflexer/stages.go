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
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// nextMark is the suffix of a rule's new version, which is only observed while the former one
	// is in force. No declared name can have it.
	nextMark = "+next"
	// stageScan is how often the targets of staged rules are searched, and stageScans how many
	// times after each change of stage, while the leader chooses a first host.
	stageScan  = time.Second
	stageScans = 10
	// repairingFor is how long after a local repair the failure of its host counts against a staged rule.
	repairingFor = time.Minute
)

// staging tracks the targets and failures of staged rules on this host. It is safe for concurrent use.
type staging struct {
	assignments mesh.Assignments
	freeze      Freeze
	loop        *loop
	rules       *ruleSet
	reportNow   chan<- struct{} // cap 1: a report would say something new

	mu      sync.Mutex
	wrong   map[reflexes.Version]string // the first failure of a version here
	has     map[reflexes.Version]bool   // for each scanned version: whether it has a target here
	scanned map[reflexes.Version]bool   // the result of the last scan, confirmed or not
	bell    chan struct{}               // cap 1: the stages have changed

	repaired map[reflexes.Version]time.Time // when a version last was about to make a local repair
}

// variant is one rule that this host makes of a declared reflex.
type variant struct {
	name   string
	reflex intent.Reflex
	stage  reflexes.Staging
}

// variants returns the rules for a declared reflex: the reflex itself and, where it is not yet
// in force, its former version.
func variants(d declaredReflex, stages []topology.RuleStage) []variant {
	name := api.RuleName(d.reflex.Name, d.app)
	i := slices.IndexFunc(stages, func(st topology.RuleStage) bool { return st.Rule == name })
	if i < 0 {
		return []variant{{name: name, reflex: d.reflex}}
	}
	st := stages[i]
	mine := reflexes.Staging{ID: st.Begun}
	if st.InForce {
		return []variant{{name, d.reflex, mine}}
	}
	if mine.Why = st.Why; st.Former == nil {
		return []variant{{name, d.reflex, mine}}
	}
	mine.Whole = true
	return []variant{{name: name, reflex: *st.Former}, {name + nextMark, d.reflex, mine}}
}

// plainRule is the name of a rule without the mark of one that is only watched.
func plainRule(name string) string { return strings.TrimSuffix(name, nextMark) }

// plainChain is a chain of rules by their plain names.
func plainChain(chain string) string { return strings.ReplaceAll(chain, nextMark, "") }

// stageOf returns the stage of a rule in the current assignments.
func (s *staging) stageOf(rule string) (topology.RuleStage, bool) {
	for _, st := range s.assignments.Current().Stages {
		if st.Rule == plainRule(rule) {
			return st, true
		}
	}
	return topology.RuleStage{}, false
}

// notInForce returns why a version of a rule may not take mesh-wide actions here, or "". It
// uses the current state, not that of the firing.
func (s *staging) notInForce(v reflexes.Version) string {
	st, staged := s.stageOf(v.Rule)
	switch {
	case !staged:
		return ""
	case v.Stage == 0 && st.Former != nil && !st.InForce:
		return "" // it is the version before
	case v.Stage != st.Begun:
		return "another version of it is in force here"
	case !st.InForce:
		return st.Why
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if wrong := s.wrong[v]; wrong != "" {
		return "trouble here: " + wrong
	}
	return ""
}

// judgeAct records a failed action of a staged rule.
func (s *staging) judgeAct(ctx context.Context, o Order, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, ErrNotDone) {
		s.blame(reflexes.Version{Rule: o.Rule, Stage: o.Stage}, "its act failed: "+err.Error())
	}
}

// judgeOutcome records an outcome that counts against a staged rule.
func (s *staging) judgeOutcome(t outcome) {
	v := reflexes.Version{Rule: t.Rule, Stage: t.Stage}
	switch {
	case t.Kind == reflexes.Off:
		s.blame(v, t.Reason.String())
	case t.Kind == reflexes.Finished && t.Lost && !t.OK:
		s.blame(v, t.Action+": "+t.Detail)
	case (t.Kind == reflexes.Exhausted || t.Kind == reflexes.Suppressed) && (t.Reason == reflexes.ReasonLimit || t.Reason == reflexes.ReasonCorrelated):
		s.blame(v, t.Reason.String())
	}
}

// judgePhase records that the action of a staged rule has not helped here, while other hosts wait for it.
func (s *staging) judgePhase(a reflexes.Announcement) {
	if a.Many && a.Phase == reflexes.PhaseFailed {
		s.blame(a.Version, reflexes.ReasonCorrelated.String())
	}
}

// blame notes trouble with a version of a rule that is on trial here: this host holds it back
// at once, and a report notifies the leader.
func (s *staging) blame(v reflexes.Version, why string) {
	if st, staged := s.stageOf(v.Rule); v.Stage == 0 || !staged || !st.InForce || st.Begun != v.Stage {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wrong[v] == "" {
		s.wrong[v] = clip.Text(why)
		notify.Send(s.reportNow)
	}
}

// noteRepair lets the leader know that a version on trial is about to make a local repair. The host
// does not wait for that.
func (s *staging) noteRepair(v reflexes.Version) {
	if v.Stage == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.repaired, func(_ reflexes.Version, at time.Time) bool { return time.Since(at) >= repairingFor })
	if _, reported := s.repaired[v]; !reported {
		notify.Send(s.reportNow)
	}
	s.repaired[v] = time.Now()
}

// run scans for the targets of staged rules until ctx ends.
func (s *staging) run(ctx context.Context) {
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
		case <-s.bell:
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
func (s *staging) findTargets(ctx context.Context, stages []topology.RuleStage) {
	asked, cancel := context.WithTimeout(ctx, enginePatience)
	defer cancel()
	has := map[reflexes.Version]bool{}
	for _, st := range stages {
		v := reflexes.Version{Rule: st.Rule, Stage: st.Begun}
		for _, name := range []string{st.Rule, st.Rule + nextMark} {
			list, known := s.loop.Explain(asked, name)
			if !known {
				return
			}
			if !s.rules.ruledBy(v) {
				break // the engine has not loaded it yet
			}
			has[v] = has[v] || slices.ContainsFunc(list, func(x reflexes.Explanation) bool { return x.State != "disabled" })
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// The senses of a rule that was just loaded have delivered no target yet, so only a second
	// scan shows that there is none.
	scanned := s.scanned
	s.scanned = maps.Clone(has)
	maps.DeleteFunc(has, func(v reflexes.Version, found bool) bool {
		_, again := scanned[v]
		return !found && !again
	})
	if !maps.Equal(s.has, has) {
		notify.Send(s.reportNow)
	}
	s.has = has
	for v := range s.wrong {
		if !slices.ContainsFunc(stages, func(st topology.RuleStage) bool { return st.Rule == v.Rule && st.Begun == v.Stage }) {
			delete(s.wrong, v)
		}
	}
}

// report returns the state of the staged rules for the leader.
func (s *staging) report() (out []topology.StageObs) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range s.assignments.Current().Stages {
		v := reflexes.Version{Rule: st.Rule, Stage: st.Begun}
		has, looked := s.has[v]
		repairing := time.Since(s.repaired[v]) < repairingFor
		if wrong := s.wrong[v]; looked || wrong != "" || repairing {
			out = append(out, topology.StageObs{Rule: st.Rule, Begun: st.Begun, Has: has, Trouble: wrong, Repairing: repairing})
		}
	}
	return out
}

// still checks the freeze and the stage again, just before a mesh-wide action.
func (s *staging) still(o Order, app string) error {
	if err := unfrozen(s.freeze, app, false); err != nil {
		return err
	}
	if why := s.notInForce(reflexes.Version{Rule: o.Rule, Stage: o.Stage}); why != "" {
		return notDoneError{errors.New("it is not in force on this host any more (" + why + ")")}
	}
	return nil
}
