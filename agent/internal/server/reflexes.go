package server

import (
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// reflexesAPI serves the declared reflexes at the leader, and their state on this host.
type reflexesAPI struct {
	self     *mesh.Self
	raft     *mesh.LocalRaftServer
	leader   Leader
	reflexes Reflexes
}

// getReflexRules lists all self-healing rules, both the standalone ones and those declared inside apps.
func (ra *reflexesAPI) getReflexRules(r *http.Request, _ []byte) (any, error) {
	state, err := ra.raft.LinearizableState(r.Context())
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
			out[i].Stage = st.String() + stageWaitReason(ra.leader.Decision(), st.Rule)
		}
	}
	return filterVisible(r, out, func(x api.Reflex) string { return x.App }), nil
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
func (ra *reflexesAPI) deleteReflex(r *http.Request, _ []byte) (any, error) {
	name := r.PathValue("name")
	res, err := commitDelete(r, ra.raft, state.ReflexKey(name), state.Command{DeleteReflex: &state.DeleteReflex{Name: name}})
	if err != nil {
		return nil, err
	}
	gone := intent.Change{Op: intent.OpRemove, Kind: intent.ChangeReflex, Name: name}
	return api.ApplyResponse{Revision: res.Revision, Changes: []intent.Change{gone}}, nil
}

// deleteSenseDeclaration removes a user-defined sense, which is declared in a "sense" block.
func (ra *reflexesAPI) deleteSenseDeclaration(r *http.Request, _ []byte) (any, error) {
	name := r.PathValue("name")
	res, err := commitDelete(r, ra.raft, state.SenseKey(name), state.Command{DeleteSense: &state.DeleteSense{Name: name}})
	if err != nil {
		return nil, err
	}
	gone := intent.Change{Op: intent.OpRemove, Kind: intent.ChangeSense, Name: name}
	return api.ApplyResponse{Revision: res.Revision, Changes: []intent.Change{gone}}, nil
}

// getLocalReflexes returns the state of the self-healing rules on this host. The query parameter "name" selects a single
// rule.
func (ra *reflexesAPI) getLocalReflexes(r *http.Request, _ []byte) (any, error) {
	list, err := ra.reflexes.Explain(r.Context(), r.URL.Query().Get("name"))
	return filterVisible(r, list, func(x api.LocalReflex) string { return x.App }), err
}

// getLocalRuleVariables returns the current values of the variables that rules can use on this host.
func (ra *reflexesAPI) getLocalRuleVariables(r *http.Request, _ []byte) (any, error) {
	return ra.reflexes.Vars(r.Context())
}

// postMute keeps reflexes of this host from acting for a while.
func (ra *reflexesAPI) postMute(_ *http.Request, body []byte) (any, error) {
	var req api.ReflexMute
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	return api.Version{Host: ra.self.Name}, ra.reflexes.Mute(req)
}

// postReset resets the action counters and the back-off of a self-healing rule on this host, so that it may act again.
func (ra *reflexesAPI) postReset(r *http.Request, body []byte) (any, error) {
	var req api.ReflexAbout
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	return api.Version{Host: ra.self.Name}, ra.reflexes.Reset(r.Context(), req)
}
