package control

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
)

// admitNetworks checks that hosts can provide the networks of the apps. If the apps make the mesh choose its link, it
// returns the hosts on which that link would not be encrypted.
func (ctl *Control) admitNetworks(ctx context.Context, tx *transaction, st *state.State, req api.ApplyRequest, in intent.Intents) ([]string, error) {
	if !slices.ContainsFunc(in.Apps, func(a intent.App) bool { return a.Run.OwnNetwork() }) {
		return nil, nil
	}
	obs := tx.observe(st)
	if err := admit.CheckNetworksExist(in.Apps, st, obs); err != nil || st.Network().Link != "" || !admit.NeedsLink(in, st) {
		return nil, err
	}

	var linked []string
	for h := range st.EachHost() {
		if obs.Hosts[h.Name].NoNetwork == "" {
			linked = append(linked, h.Name)
		}
	}
	if len(linked) < 2 {
		return nil, nil
	}
	lacking := ctl.cfg.Inspector.HostsWithoutWireGuard(ctx, linked)
	if len(lacking) > 0 && slices.Contains(req.Accept, api.RiskPlainLink) && tx.caller.Rights().Scoped() {
		return nil, api.Errorf(api.CodeDenied, "accept %s: the link carries the traffic of all apps, and this token covers only some; "+
			"ask an administrator to run ganglion mesh set link=vxlan", api.RiskPlainLink)
	}
	return lacking, nil
}

// choosePlainLink makes VXLAN the link of a mesh that has none yet.
func choosePlainLink(ctx context.Context, tx *transaction) error {
	_, err := tx.commitWithoutKey(ctx, state.Command{SetNetwork: &state.SetNetwork{First: state.LinkVXLAN}})
	return err
}
