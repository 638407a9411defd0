package client

import (
	"context"
	"errors"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/admit"
)

// sendAccepting calls send without any accepted kind, and once more with them if the leader refuses the request for a risk.
// An ordinary request so has no key "accept", which a leader of release 0.6 would refuse.
func sendAccepting[R any](accept []api.RiskKind, send func(accept []api.RiskKind) (R, error)) (resp R, err error) {
	if err := api.CheckAccept(accept); err != nil {
		return resp, err
	}
	if resp, err = send(nil); len(accept) > 0 && len(RisksOf(err)) > 0 {
		return send(accept)
	}
	return resp, err
}

// RisksOf returns the risks for which a request was refused, or nil if err is no such refusal.
func RisksOf(err error) []api.Risk {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e.Risks
	}
	return nil
}

// splitAccept separates the kinds of risks from the Compose keys among the values of --accept.
func splitAccept(words []string) (kinds []api.RiskKind, keys []string) {
	for _, word := range words {
		if api.RuleOf(api.RiskKind(word)).Refuses {
			kinds = append(kinds, api.RiskKind(word))
		} else {
			keys = append(keys, word)
		}
	}
	return kinds, keys
}

// risksOfPlan returns the risks of a plan and those that only this machine knows, with those cleared that the declaration accepts.
func (dep *Deployment) risksOfPlan(p Preview) []api.Risk {
	risks := slices.Concat(dep.localRisks, p.Risks)
	// The leader takes a prune that declares nothing for the deletion of the set, and a leader of 0.6 lists no risks.
	if !slices.Contains(api.KindsOf(risks), api.RiskPruneData) {
		risks = append(risks, admit.PruneRisks(p.Data)...)
	}
	if len(p.Risks) == 0 {
		risks = append(risks, admit.VolumeRisks(p.Parted)...)
	}
	return api.Accepting(risks, dep.decl.Accept, dep.decl.PartVolumes)
}

// acceptPrune refuses a prune of apps with data, unless it is accepted. It also does so where the leader would not.
func (dep *Deployment) acceptPrune(ctx context.Context) error {
	if !dep.decl.Prune || dep.decl.PartVolumes || slices.Contains(dep.decl.Accept, api.RiskPruneData) {
		return nil
	}
	preview, err := dep.dryRun(ctx)
	if err != nil {
		return err
	}
	return dep.acceptRisks(preview.Risks)
}

// postAccepting commits a request. If the leader refuses it for risks, and they are accepted, it sends the request again. It
// adds the apps that wait for kept data to req.AwaitData.
func (dep *Deployment) postAccepting(ctx context.Context, req *api.ApplyRequest) (api.ApplyResponse, error) {
	resp, err := postOnce[api.ApplyResponse](ctx, dep.client, "/v1/apply", req)
	if risks := RisksOf(err); len(risks) > 0 {
		if err := dep.acceptRisks(risks); err != nil {
			return resp, err
		}
		var held []string
		if held, err = dep.appsAwaitingKeptData(ctx); err != nil {
			return resp, err
		}
		req.Accept, req.AwaitData = api.KindsOf(risks), slices.Compact(slices.Sorted(slices.Values(append(held, req.AwaitData...))))
		resp, err = postOnce[api.ApplyResponse](ctx, dep.client, "/v1/apply", req)
	}
	if err == nil {
		resp.Risks = resp.AllRisks()
		resp.AddRisks(api.Accepting(dep.localRisks, dep.decl.Accept, false)...)
	}
	return resp, err
}

// acceptRisks returns the refusal of the risks that neither the declaration nor its ConfirmRisks accepts.
func (dep *Deployment) acceptRisks(risks []api.Risk) error {
	refused := api.RefusedRisks(dep.takeKeptData(api.Accepting(risks, dep.decl.Accept, dep.decl.PartVolumes)))
	if len(refused) == 0 || dep.decl.ConfirmRisks == nil {
		return api.Refusal("apply", refused)
	}
	if err := dep.decl.ConfirmRisks(refused); err != nil {
		return err
	}
	dep.decl.Accept = slices.Concat(dep.decl.Accept, api.KindsOf(refused))
	return nil
}
