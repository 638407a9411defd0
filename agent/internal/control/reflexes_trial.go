package control

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// How long a host waits for the senses of a rule: in reflex try, and in a plan.
	trialSenseTimeout = 12 * time.Second
	planSenseTimeout  = 1500 * time.Millisecond
	// trialAnswerTime is how much longer the leader waits for the hosts.
	trialAnswerTime = 2 * time.Second
	trialsAtOnce    = 512
)

// tryReflexes tries rules on all hosts. The commands of new senses run only for a caller who may apply them.
func (ctl *Control) tryReflexes(ctx context.Context, tx *transaction, req api.TrialRequest) (api.Trial, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.Trial{}, err
	}
	intents, err := checkTrial(req)
	if err != nil {
		return api.Trial{}, err
	}

	mayApply := tx.caller.Rights().Allows(topology.CanWrite) && tx.caller.CheckRepairConsent(state, intents) == nil
	return ctl.tryOnAllHosts(ctx, state, admit.TrialOf(intents), mayApply, trialSenseTimeout), nil
}

// checkTrial validates the rules and senses of a trial, and returns them with their defaults. An app of the result has only its
// name and its rules.
func checkTrial(req api.TrialRequest) (intent.Intents, error) {
	if len(req.Rules) > state.MaxReflexes {
		return intent.Intents{}, api.Errorf(api.CodeInvalid, "try %d reflexes: at most %d are tried at once; split the file", len(req.Rules), state.MaxReflexes)
	}
	checked, err := admit.CheckIntents(intent.Intents{Senses: req.Senses})
	if err != nil {
		return checked, err
	}
	judge, err := admit.NewJudge()
	if err != nil {
		return checked, err
	}

	for _, rule := range req.Rules {
		one := intent.Intents{Reflexes: []intent.Reflex{rule.Reflex}}
		if err = one.Validate(); err == nil {
			one = one.Normalize()
			err = judge.Reflex(one.Reflexes[0], rule.App)
		}
		switch {
		case err != nil:
			return checked, api.Errorf(api.CodeInvalid, "try reflex %s: %v", state.Clip(admit.RuleName(rule.Reflex.Name, rule.App)), err)
		case rule.App == "":
			checked.Reflexes = append(checked.Reflexes, one.Reflexes...)
		default:
			checked.Apps = append(checked.Apps, intent.App{Name: rule.App, Reflexes: one.Reflexes})
		}
	}
	return checked, nil
}

// tryLocalReflexes tries rules on this host, for the leader.
func (ctl *Control) tryLocalReflexes(ctx context.Context, _ *transaction, req peerapi.HostTrialRequest) (api.HostTrial, error) {
	return ctl.cfg.Reflexes.Try(ctx, req)
}

func (ctl *Control) tryOnAllHosts(ctx context.Context, state *state.State, trial api.TrialRequest, newCommands bool, senseTimeout time.Duration) api.Trial {
	req := peerapi.HostTrialRequest{TrialRequest: trial, NewCommands: newCommands, SenseTimeoutMS: senseTimeout.Milliseconds()}
	req.Senses = withStoredSenses(state, trial.Senses)

	ctx, cancel := context.WithTimeout(ctx, senseTimeout+trialAnswerTime)
	defer cancel()
	answers := callEachHost(ctx, aliveMembers(ctl.pool.Members()), trialsAtOnce, func(ctx context.Context, m gossip.Member) (answer api.HostTrial, err error) {
		if m.Name == ctl.self.Name {
			return ctl.cfg.Reflexes.Try(ctx, req)
		}
		known, withheld := splitTrialByLevel(req, mesh.LevelOf(m))
		err = ctl.connections.ClientForMember(m).Post(ctx, "/v1/local/reflexes/try", nil, known, &answer)
		answer.Rules = append(answer.Rules, withheld...)
		return answer, err
	})

	result := api.Trial{Hosts: []api.HostTrial{}}
	for h := range state.EachHost() {
		if answer := answers[h.Name]; answer.Host == h.Name { // another host may have taken over the address
			result.Hosts = append(result.Hosts, answer)
		} else {
			result.Missing = append(result.Missing, h.Name)
		}
	}
	return result
}

// withStoredSenses returns the declared senses, and the stored ones that they do not replace.
func withStoredSenses(st *state.State, declared []intent.Sense) []intent.Sense {
	all := slices.Clone(declared)
	for _, stored := range st.Senses() {
		if !slices.ContainsFunc(declared, func(s intent.Sense) bool { return s.Name == stored.Spec.Name }) {
			all = append(all, stored.Spec)
		}
	}
	return all
}

// trialWarnings tries the new and changed rules of a plan, without running new commands. It warns of those that would act at
// once, and of those that no host lets act.
func (ctl *Control) trialWarnings(ctx context.Context, state *state.State, intents intent.Intents) (warnings []string) {
	req := admit.TrialOf(intents)
	req.Rules = slices.DeleteFunc(req.Rules, func(rule api.TrialRule) bool {
		return rule.Reflex.Mode == intent.ModeObserve || state.HasReflex(rule.App, rule.Reflex)
	})
	if len(req.Rules) == 0 {
		return nil
	}

	trial := ctl.tryOnAllHosts(ctx, state, req, false, planSenseTimeout)
	for _, rule := range req.Rules {
		warnings = append(warnings, warningsOfTrial(rule, trial)...)
	}
	return warnings
}

func warningsOfTrial(rule api.TrialRule, trial api.Trial) (warnings []string) {
	name := admit.RuleName(rule.Reflex.Name, rule.App)
	var acting, actions, refusals []string
	able := false
	for _, host := range trial.Hosts {
		for _, tried := range host.Rules {
			if tried.Rule != name {
				continue
			}
			if tried.Unable == "" {
				able = true
			} else {
				refusals = append(refusals, host.Host+": "+tried.Unable)
			}
			if i := slices.IndexFunc(tried.Targets, func(t api.TargetTrial) bool { return t.Verdict == api.VerdictActs }); i >= 0 {
				acting, actions = append(acting, host.Host), append(actions, tried.Targets[i].Action)
			}
		}
	}

	if len(acting) > 0 {
		warnings = append(warnings, fmt.Sprintf("reflex %s: its condition holds now on %s, so %s follows the apply; ganglion reflex try shows the values",
			name, phrase.List(acting), actions[0]))
	}
	if !able && len(refusals) > 0 && !rule.Reflex.LocalRepair { // repairWarnings covers local_repair
		warnings = append(warnings, fmt.Sprintf("reflex %s can act on no host; on %s", name, refusals[0]))
	}
	return warnings
}
