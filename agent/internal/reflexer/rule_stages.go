package reflexer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// nextVersionSuffix is appended to the name of a rule's new version until its rollout reaches this host. Meanwhile the old
	// version stays active, and the new one runs in dry-run mode. Users cannot declare a name with this suffix.
	nextVersionSuffix = "+next"
	// A new rule is rolled out in stages, beginning on one host. To let the leader choose that host, each host checks
	// whether it has anything that the rule applies to. It checks once a second, ten times after each change of the rules.
	stageScan  = time.Second
	stageScans = 10
	// repairWindow is how long this host keeps reporting that a staged rule has acted without asking the leader. If
	// the host goes down in that time, the leader takes the new rule to be the cause.
	repairWindow = time.Minute
)

// stageTracker tracks, for the rules that are being rolled out in stages, whether they have a target on this host and
// whether they have failed here. It is safe for concurrent use.
type stageTracker struct {
	assignments mesh.Assignments
	freeze      FreezeStateSource
	loop        *engineLoop
	rules       *ruleSet
	reportNow   chan<- struct{} // capacity 1; triggers an immediate host report to the leader

	mu        sync.Mutex
	failures  map[reflexes.Version]string // the first failure of a version here
	hasTarget map[reflexes.Version]bool   // whether each rule version applies to anything on this host, as reported to the leader
	scanned   map[reflexes.Version]bool   // result of the latest scan, including negative results that are not confirmed yet
	wake      chan struct{}               // capacity 1; signalled when the rules or their rollout state have changed

	repaired map[reflexes.Version]time.Time // when each rule version last prepared an action that needs no leader
}

// ruleVersion is one version of a rule that this host must load. During a rollout there can be two: the old one and the new
// one.
type ruleVersion struct {
	name      string
	reflex    intent.Reflex
	stage     reflexes.RuleRolloutState
	takenBack bool // the version has failed its trial; stage.Why says how
}

// ruleVersionsToLoad returns the rules for a declared reflex: the reflex itself and, where it is not yet
// in force, its former version.
func ruleVersionsToLoad(d declaredReflex, rollouts []state.RuleStage) []ruleVersion {
	name := admit.RuleName(d.reflex.Name, d.app)
	i := slices.IndexFunc(rollouts, func(st state.RuleStage) bool { return st.Rule == name })
	if i < 0 {
		return []ruleVersion{{name: name, reflex: d.reflex}}
	}
	st := rollouts[i]
	staging := reflexes.RuleRolloutState{ID: st.Begun}
	if st.InForce {
		return []ruleVersion{{name: name, reflex: d.reflex, stage: staging}}
	}
	if staging.Why = st.Why; st.Former == nil {
		return []ruleVersion{{name, d.reflex, staging, st.TakenBack}}
	}
	staging.Whole = true
	return []ruleVersion{{name: name, reflex: *st.Former}, {name + nextVersionSuffix, d.reflex, staging, st.TakenBack}}
}

// baseRuleName strips the "+next" suffix, which marks a rule's upcoming version during a rollout.
func baseRuleName(name string) string { return strings.TrimSuffix(name, nextVersionSuffix) }

// stripVersionSuffixes strips the "+next" rollout suffix from every name in a string that lists several rules.
func stripVersionSuffixes(ruleNames string) string {
	return strings.ReplaceAll(ruleNames, nextVersionSuffix, "")
}

// stageOf returns how far the rollout of a rule has progressed, or false if the rule is not being rolled out.
func (r *stageTracker) stageOf(rule string) (state.RuleStage, bool) {
	for _, st := range r.assignments.Current().Stages {
		if st.Rule == baseRuleName(rule) {
			return st, true
		}
	}
	return state.RuleStage{}, false
}

// whyNotInForce returns why a version of a rule may not take mesh-wide actions on this host, or "". It uses the current
// state, not the state at the time of the firing.
func (r *stageTracker) whyNotInForce(v reflexes.Version) string {
	st, staged := r.stageOf(v.Rule)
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
	r.mu.Lock()
	defer r.mu.Unlock()
	if wrong := r.failures[v]; wrong != "" {
		return "trouble here: " + wrong
	}
	return ""
}

// recordOutcome marks the rollout of a new rule as failed on this host if the outcome suggests a bad rule, for example that it
// has hit its action limit. An action that fails says nothing about the rule: the target may be broken.
func (r *stageTracker) recordOutcome(t ruleOutcome) {
	v := reflexes.Version{Rule: t.Rule, Stage: t.Stage}
	switch {
	case t.NeedsHuman() && !t.OK:
	case t.Kind == reflexes.Off:
		r.recordFailure(v, t.Reason.String())
	case t.Kind == reflexes.Finished && t.Lost && !t.OK:
		r.recordFailure(v, t.Action+": "+t.Detail)
	case (t.Kind == reflexes.Exhausted || t.Kind == reflexes.Suppressed) && (t.Reason == reflexes.ReasonLimit || t.Reason == reflexes.ReasonCorrelated):
		r.recordFailure(v, t.Reason.String())
	}
}

// recordIfActionDidNotHelp marks the rollout of a new rule as failed if the rule has triggered on many hosts, and its action
// has not fixed the problem on this one.
func (r *stageTracker) recordIfActionDidNotHelp(a reflexes.ActionProgressMessage) {
	if a.Many && a.Phase == reflexes.PhaseFailed {
		r.recordFailure(a.Version, reflexes.ReasonCorrelated.String())
	}
}

// recordFailure records that a new rule version has misbehaved on this host during its rollout. That blocks the version's
// mesh-wide actions here at once, and triggers a report to the leader.
func (r *stageTracker) recordFailure(v reflexes.Version, why string) {
	if st, staged := r.stageOf(v.Rule); v.Stage == 0 || !staged || !st.InForce || st.Begun != v.Stage {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures[v] == "" {
		r.failures[v] = clip.Text(why)
		wakeup.Send(r.reportNow)
	}
}

// reportLeaderlessAction notifies the leader that a staged rule is about to act without asking it first. If the action takes
// this host down, the leader can then identify the cause. The call does not wait for delivery.
func (r *stageTracker) reportLeaderlessAction(v reflexes.Version) {
	if v.Stage == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.repaired, func(_ reflexes.Version, at time.Time) bool { return time.Since(at) >= repairWindow })
	if _, reported := r.repaired[v]; !reported {
		wakeup.Send(r.reportNow)
	}
	r.repaired[v] = time.Now()
}

// run checks whether the rules that are being rolled out apply to anything on this host. It repeats that after each change
// of the rules, until ctx ends.
func (r *stageTracker) run(ctx context.Context) {
	for looks := stageScans; ; looks-- {
		wake := time.Hour
		if list := r.assignments.Current().Stages; len(list) > 0 || looks == stageScans {
			r.findApplicableRules(ctx, list)
			wake = stageScan
		}
		if looks <= 0 {
			wake = time.Hour
		}

		timer := time.NewTimer(wake)
		select {
		case <-ctx.Done():
		case <-r.wake:
			looks = stageScans + 1
		case <-timer.C:
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}

// findApplicableRules records for each staged rule whether it applies to anything on this host, such as a copy or a disk. It
// also forgets the failures of rollouts that have ended.
func (r *stageTracker) findApplicableRules(ctx context.Context, rollouts []state.RuleStage) {
	asked, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()

	applies := map[reflexes.Version]bool{}
	for _, st := range rollouts {
		v := reflexes.Version{Rule: st.Rule, Stage: st.Begun}
		for _, name := range []string{st.Rule, st.Rule + nextVersionSuffix} {
			list, known := r.loop.Explain(asked, name)
			if !known {
				return
			}
			if !r.rules.hasVersion(v) {
				break // the engine has not loaded this version of the rule yet
			}
			applies[v] = applies[v] || slices.ContainsFunc(list, func(x reflexes.Explanation) bool { return x.State != "disabled" && !x.NoTarget && !x.Unable })
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	// A rule that has just been loaded may seem to apply to nothing, merely because its senses have not delivered data yet.
	// So ignore a negative result from a rule's first scan.
	scanned := r.scanned
	r.scanned = maps.Clone(applies)
	maps.DeleteFunc(applies, func(v reflexes.Version, found bool) bool {
		_, again := scanned[v]
		return !found && !again
	})

	if !maps.Equal(r.hasTarget, applies) {
		wakeup.Send(r.reportNow)
	}
	r.hasTarget = applies
	for v := range r.failures {
		if !slices.ContainsFunc(rollouts, func(st state.RuleStage) bool { return st.Rule == v.Rule && st.Begun == v.Stage }) {
			delete(r.failures, v)
		}
	}
}

// report returns this host's status for each rule that is being rolled out, to be sent to the leader.
func (r *stageTracker) report() (out []state.StageObs) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, st := range r.assignments.Current().Stages {
		v := reflexes.Version{Rule: st.Rule, Stage: st.Begun}
		has, looked := r.hasTarget[v]
		repairing := time.Since(r.repaired[v]) < repairWindow
		if wrong := r.failures[v]; looked || wrong != "" || repairing {
			out = append(out, state.StageObs{Rule: st.Rule, Begun: st.Begun, Has: has, Trouble: wrong, Repairing: repairing})
		}
	}
	return out
}

// checkActionStillAllowed is the last check before a mesh-wide action. It fails if a user has frozen automatic actions
// meanwhile, or if this version of the rule is no longer active on this host.
func (r *stageTracker) checkActionStillAllowed(o ApprovedAction, app string) error {
	if err := checkNotFrozen(r.freeze, app, false); err != nil {
		return err
	}
	if why := r.whyNotInForce(reflexes.Version{Rule: o.Rule, Stage: o.Stage}); why != "" {
		return actionSkippedError{errors.New("it is not in force on this host any more (" + why + ")")}
	}
	return nil
}
