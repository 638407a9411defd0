package control

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
)

// listReflexes lists all self-healing rules, both the standalone ones and those declared inside apps.
func (ctl *Control) listReflexes(ctx context.Context, tx *transaction, _ None) ([]api.Reflex, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}
	judge, err := admit.NewJudge()
	if err != nil {
		return nil, err
	}

	out := []api.Reflex{}
	for _, r := range state.Reflexes() {
		out = append(out, admit.ShowReflex(r.Spec, ""))
	}
	for _, a := range state.Apps() {
		for _, r := range a.Spec.Reflexes {
			out = append(out, admit.ShowReflex(r, a.Spec.Name))
		}
	}

	for i, r := range out {
		if rule, err := judge.Rule(r.Declared, r.App); err == nil {
			admit.DescribeReflex(&out[i], rule)
		}
		if st, ok := state.RuleRollout(admit.RuleName(r.Name, r.App)); ok {
			out[i].Stage = st.String() + stageWaitReason(ctl.leader.Decision(), st.Rule)
		}
	}
	return rights.Visible(tx.caller, out, func(x api.Reflex) string { return x.App }), nil
}

// stageWaitReason returns why the staged rollout of a rule is waiting, or "". The text starts with "; ", so that it
// can be appended to the rollout's status.
func stageWaitReason(d *planner.Decision, rule string) string {
	if d != nil {
		for _, w := range d.Stages {
			if w.Rule == rule {
				return "; " + w.Why
			}
		}
	}
	return ""
}

// deleteReflex removes a reflex that is declared outside of apps.
func (ctl *Control) deleteReflex(ctx context.Context, tx *transaction, name string) (api.ApplyResponse, error) {
	return deleteDeclaration(ctx, tx, intent.ChangeReflex, name, state.Command{DeleteReflex: &state.DeleteReflex{Name: name}})
}

// deleteSense removes a user-defined sense, which is declared in a "sense" block.
func (ctl *Control) deleteSense(ctx context.Context, tx *transaction, name string) (api.ApplyResponse, error) {
	return deleteDeclaration(ctx, tx, intent.ChangeSense, name, state.Command{DeleteSense: &state.DeleteSense{Name: name}})
}

// listLocalReflexes returns the state of the self-healing rules on this host. A name selects a single rule.
func (ctl *Control) listLocalReflexes(ctx context.Context, tx *transaction, name string) ([]api.LocalReflex, error) {
	list, err := ctl.cfg.Reflexes.Explain(ctx, name)
	return rights.Visible(tx.caller, list, func(x api.LocalReflex) string { return x.App }), err
}

// listReflexVariables returns the current values of the variables that rules can use on this host.
func (ctl *Control) listReflexVariables(ctx context.Context, _ *transaction, _ None) ([]api.ReflexVar, error) {
	return ctl.cfg.Reflexes.Vars(ctx)
}

// muteReflexes keeps reflexes of this host from acting for a while.
func (ctl *Control) muteReflexes(_ context.Context, _ *transaction, req api.ReflexMute) (api.Version, error) {
	return api.Version{Host: ctl.self.Name}, ctl.cfg.Reflexes.Mute(req)
}

// resetReflex resets the action counters and the back-off of a self-healing rule on this host, so that it may act again.
func (ctl *Control) resetReflex(ctx context.Context, _ *transaction, req api.ReflexAbout) (api.Version, error) {
	return api.Version{Host: ctl.self.Name}, ctl.cfg.Reflexes.Reset(ctx, req)
}
