package control

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// beginOneOff reserves a host for a one-off command of an app. The client then sends the command to that host in a second
// request. The host releases the reservation afterwards, or if that request never comes.
func (ctl *Control) beginOneOff(ctx context.Context, tx *transaction, req AppCopies) (state.OneOff, error) {
	st, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return state.OneOff{}, err
	}
	app, ok := st.App(req.App)
	if !ok {
		return state.OneOff{}, api.Errorf(api.CodeNotFound, "no app %q in mesh %s (ganglion status)", clip.Text(req.App), st.MeshName())
	}
	o, why := planner.PlaceOneOff(st, obs, app, req.N)
	if why != "" {
		return state.OneOff{}, api.Errorf(api.CodeRejected, "%s", why)
	}
	res, err := tx.commit(ctx, state.Command{BeginOneOff: new(o)})
	o.ID = res.Revision
	return o, err
}

// endOneOff records that a one-off command on the calling host has ended.
func (ctl *Control) endOneOff(ctx context.Context, tx *transaction, req state.EndOneOff) (api.ApplyResponse, error) {
	if err := ctl.guard.RequireHost(tx.caller, req.Host, "end a one-off"); err != nil {
		return api.ApplyResponse{}, err
	}
	return tx.change(ctx, state.Command{EndOneOff: &req})
}
