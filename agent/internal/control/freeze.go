package control

import (
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// frozenView converts a freeze.State to its API form. It returns nil if nothing is frozen.
func frozenView(v *freeze.State) *api.Frozen {
	if !v.Frozen() {
		return nil
	}
	return &api.Frozen{Epoch: v.Epoch, Hard: v.AreAnyRestartsFrozen(), Apps: append([]string{}, v.Apps()...), Until: v.Until.UTC()}
}

// freeze suspends automatic actions, such as failover and self-healing, for the whole mesh or for the named apps. It
// works without a leader.
func (ctl *Control) freeze(ctx context.Context, tx *transaction, req api.FreezeRequest) (api.FreezeState, error) {
	node := ctl.raft.Node()
	for _, app := range req.Apps {
		if err := syntax.CheckName(app); err != nil {
			return api.FreezeState{}, api.Errorf(api.CodeInvalid, "freeze app %q: %v", clip.Text(app), err)
		}
		if node == nil || !mesh.HasRecentLeaderContact(node.Status()) {
			continue // without current Raft state, this host cannot check that the app exists
		}
		if _, ok := node.State().App(app); !ok {
			return api.FreezeState{}, api.Errorf(api.CodeNotFound, "freeze app %s: there is no such app; nothing was frozen", app)
		}
	}
	slices.Sort(req.Apps)

	var until int64
	switch {
	case req.For < 0 || req.For > intent.MaxSpan:
		return api.FreezeState{}, api.Errorf(api.CodeInvalid, "freeze for %s: want at most %s; nothing was frozen", req.For, intent.MaxSpan)
	case req.For > 0:
		until = time.Now().Add(req.For.Std()).Unix() + 1
	}

	if _, err := ctl.cfg.Freeze.FreezeUntil(slices.Compact(req.Apps), req.Hard, until, tx.caller.Name()); err != nil {
		return api.FreezeState{}, err
	}
	return ctl.getLocalFreeze(ctx, tx, None{})
}

// getLocalFreeze returns this host's view of the freeze.
func (ctl *Control) getLocalFreeze(_ context.Context, tx *transaction, _ None) (api.FreezeState, error) {
	v := ctl.cfg.Freeze.FreezeState()
	out := api.FreezeState{Host: ctl.self.Name, Frozen: tx.caller.VisibleFreeze(frozenView(v)), By: v.By, Thawed: v.Thawed}
	if !tx.caller.Rights().Scoped() { // the records name other apps, so hide them from callers limited to some apps
		out.Records = ctl.cfg.Freeze.Records()
	}
	return out, nil
}

// thaw resumes automatic actions after "ganglion freeze". A freeze can be issued on any host, so the leader may not have
// heard of it yet. The request therefore carries the freezes known to the client's host, and those are lifted too.
func (ctl *Control) thaw(ctx context.Context, tx *transaction, req api.ThawRequest) (api.FreezeState, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.FreezeState{}, err
	}

	if err := ctl.cfg.Freeze.Merge(req.Records); err != nil {
		ctl.log.Warn("thaw: a freeze record of the asking host was refused", "error", err)
	}
	if !ctl.cfg.Freeze.FreezeState().Frozen() {
		return ctl.getLocalFreeze(ctx, tx, None{})
	}

	by := ctl.self.Name
	if tx.caller.IsAgent() || tx.caller.Via == rights.OriginLocal {
		by = tx.caller.Peer.Host
	}
	thaw := state.Thaw{Epoch: max(ctl.cfg.Freeze.Epoch(), st.LastThaw().Epoch) + 1, By: by, User: tx.caller.Name()}
	if _, err := tx.commit(ctx, state.Command{Thaw: &thaw}); err != nil {
		return api.FreezeState{}, err
	}

	if st, err = tx.read(ctx); err != nil {
		return api.FreezeState{}, err
	}
	if err := ctl.leader.PublishThaw(st); err != nil {
		return api.FreezeState{}, err
	}
	return ctl.getLocalFreeze(ctx, tx, None{})
}
