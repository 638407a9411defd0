package reflexer

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// These errors say why a trial without HostTrialRequest.NewCommands leaves a sense unread.
var (
	errNewCommand = errors.New("its command is not applied yet, so it was not run")
	errNewPattern = errors.New("the sense is not applied yet, so the file was not opened")
)

// Try returns what rules would do on this host if they were applied now. It takes no action.
func (r *Runtime) Try(ctx context.Context, req peerapi.HostTrialRequest) (api.HostTrial, error) {
	judge, err := admit.NewJudge()
	if err != nil {
		return api.HostTrial{}, err
	}
	var rules []*reflexes.Rule
	for _, declared := range req.Rules {
		if declared.App != "" && len(r.cfg.Copies.Of(declared.App)) == 0 {
			continue // the rule of an app is only on the hosts of its copies
		}
		rule, err := judge.Rule(declared.Reflex, declared.App)
		if err != nil {
			return api.HostTrial{}, api.Errorf(api.CodeInvalid, "try reflex %s on host %s: %v", declared.Reflex.Name, r.cfg.Mesh.Self.Name, err)
		}
		rules = append(rules, rule)
	}

	defer r.rules.measureForTrial(rules)()
	started := time.Now()
	readings := r.readSensesOnce(ctx, req, rules)
	if !sleep.For(ctx, firstReadingDelay-time.Since(started)) {
		return api.HostTrial{}, ctx.Err()
	}

	trial := api.HostTrial{Host: r.cfg.Mesh.Self.Name, Rules: []api.RuleTrial{}}
	for _, rule := range rules {
		one, answered := r.tryRule(ctx, rule, readings)
		if !answered {
			return api.HostTrial{}, r.noAnswerError()
		}
		trial.Rules = append(trial.Rules, one)
	}
	return trial, nil
}

// tryRule evaluates one rule in a copy of the engine's state.
func (r *Runtime) tryRule(ctx context.Context, rule *reflexes.Rule, readings []reflexes.Reading) (trial api.RuleTrial, answered bool) {
	trial = api.RuleTrial{Rule: rule.Name, Targets: []api.TargetTrial{}}
	if err := r.actions.checkRule(rule); err != nil {
		trial.Unable = err.Error()
	}

	var copies []reflexes.Target
	for _, report := range r.cfg.Copies.Reports() {
		copies = append(copies, reflexes.CopyTarget(report.ID.String()))
	}

	var states []reflexes.Explanation
	answered = r.loop.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Uptime) { states = e.Try(now, rule, readings, copies) })
	for _, state := range states {
		shown := admit.ShowTarget(state)
		frozen, _ := r.cfg.Freeze.FreezeState().IsAppFrozen(appOf(state.Target))
		verdict := verdictOf(rule, state, trial.Unable != "", frozen)
		target := api.TargetTrial{Target: shown.Target, Verdict: verdict, Action: shown.Next, Facts: shown.Facts}
		if verdict == api.VerdictNoTarget {
			target.Why = state.Why
		}
		if (verdict == api.VerdictActs || verdict == api.VerdictFrozen) && rule.Once {
			if why := r.incidents.whyNotHere(rule.Name, state.Target.Name, false); why != reflexes.ReasonNone {
				target.Verdict, target.Why = api.VerdictNotHere, why.String()
			}
		}
		if verdict == api.VerdictActs || verdict == api.VerdictFrozen {
			if err := r.actions.units.checkActions(rule.Rungs[0].Actions(state.Target), rule.LocalRepair); err != nil {
				target.Verdict, target.Why = api.VerdictUnable, err.Error()
			}
		}
		trial.Targets = append(trial.Targets, target)
	}
	return trial, answered
}

// verdictOf says what a rule that has just been applied would do about one target.
func verdictOf(rule *reflexes.Rule, state reflexes.Explanation, unable, frozen bool) api.TrialVerdict {
	switch {
	case state.NoTarget:
		return api.VerdictNoTarget
	case state.Truth == "false":
		return api.VerdictWell
	case rule.FiresOnEvents():
		return api.VerdictAwaitsEvent
	case state.Truth == "unknown":
		return api.VerdictUnknown
	case rule.Observe:
		return api.VerdictObserves
	case unable:
		return api.VerdictUnable
	case frozen && rule.Class() != reflexes.ClassTell:
		return api.VerdictFrozen
	}
	return api.VerdictActs
}

// readSensesOnce takes one reading of each sense that the rules read, where this host would allow it to the applied rules.
func (r *Runtime) readSensesOnce(ctx context.Context, req peerapi.HostTrialRequest, rules []*reflexes.Rule) []reflexes.Reading {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(req.SenseTimeoutMS)*time.Millisecond)
	defer cancel()

	readings := make([][]reflexes.Reading, len(req.Senses))
	var reading sync.WaitGroup
	for i, spec := range req.Senses {
		readers := slices.DeleteFunc(slices.Clone(rules), func(rule *reflexes.Rule) bool { return !rule.ReadsSense(spec.Name) })
		if len(readers) == 0 {
			continue
		}
		refusal := r.checkTrialOfSense(spec, readers, req.NewCommands)
		reading.Go(func() { readings[i] = r.userSenses.readOnce(ctx, spec, refusal) })
	}
	reading.Wait()
	return slices.Concat(readings...)
}

// checkTrialOfSense returns why a trial may not read a sense on this host, or nil.
func (r *Runtime) checkTrialOfSense(spec intent.Sense, readers []*reflexes.Rule, newCommands bool) error {
	if !spec.NeedsConsent() {
		return nil
	}
	assignments := r.cfg.Assignments.Current()
	isApplied := slices.ContainsFunc(assignments.Senses, func(applied intent.Sense) bool { return reflect.DeepEqual(applied, spec) })
	if isApplied && r.actions.consents.checkAnyCommand(isReadByRepair(assignments, spec.Name)) == nil {
		return nil
	}
	switch {
	case newCommands:
	case spec.Match != "":
		return errNewPattern
	default:
		return errNewCommand
	}

	err := r.actions.consents.checkAnyCommand(slices.ContainsFunc(readers, func(rule *reflexes.Rule) bool { return rule.LocalRepair }))
	if err == nil && len(spec.Command) > 0 {
		r.cfg.Logger.Info("a trial of a reflex runs the command of a sense", "sense", spec.Name, "program", spec.Command[0], "user", spec.User)
	}
	return err
}

// readOnce takes the first readings of a sense. A sense of events has had none.
func (u *userDefinedSenses) readOnce(ctx context.Context, spec intent.Sense, refusal error) (readings []reflexes.Reading) {
	only := func(id reflexes.VarID, v reflexes.Value) []reflexes.Reading {
		return []reflexes.Reading{{Var: id, Target: reflexes.Target{Scope: reflexes.ScopeSense, Name: spec.Name}, Value: v, At: u.self.Uptime()}}
	}
	if len(spec.Events) > 0 {
		return only(reflexes.SenseCount, reflexes.Int(0))
	}

	sense, err := u.newSense(spec, refusal)
	if err == nil {
		readings, err = senses.ReadOnce(ctx, sense)
	}
	switch {
	case err != nil:
		return only(reflexes.SenseError, reflexes.Text(err.Error()))
	case len(readings) == 0:
		return only(reflexes.SenseError, reflexes.Text("it gave no reading in time"))
	}
	return readings
}
