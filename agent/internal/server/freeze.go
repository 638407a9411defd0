package server

import (
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// freezeAPI freezes and thaws the mesh.
type freezeAPI struct {
	self   *mesh.Self
	raft   *mesh.LocalRaftServer
	leader Leader
	freeze *freeze.Manager
	log    *slog.Logger
}

// frozenView converts a freeze.State to its API form. It returns nil if nothing is frozen.
func frozenView(v *freeze.State) *api.Frozen {
	if !v.Frozen() {
		return nil
	}
	return &api.Frozen{Epoch: v.Epoch, Hard: v.AreAnyRestartsFrozen(), Apps: append([]string{}, v.Apps()...), Until: v.Until.UTC()}
}

// postFreeze suspends automatic actions, such as failover and self-healing, for the whole mesh or for the named apps. It
// works without a leader.
func (a *freezeAPI) postFreeze(r *http.Request, body []byte) (any, error) {
	var req api.FreezeRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}

	node := a.raft.Node()
	for _, app := range req.Apps {
		if err := syntax.CheckName(app); err != nil {
			return nil, api.Errorf(api.CodeInvalid, "freeze app %q: %v", clip.Text(app), err)
		}
		if node == nil || !mesh.HasRecentLeaderContact(node.Status()) {
			continue // without current Raft state, this host cannot check that the app exists
		}
		if _, ok := node.State().App(app); !ok {
			return nil, api.Errorf(api.CodeNotFound, "freeze app %s: there is no such app; nothing was frozen", app)
		}
	}
	slices.Sort(req.Apps)

	var until int64
	switch {
	case req.For < 0 || req.For > intent.MaxSpan:
		return nil, api.Errorf(api.CodeInvalid, "freeze for %s: want at most %s; nothing was frozen", req.For, intent.MaxSpan)
	case req.For > 0:
		until = time.Now().Add(req.For.Std()).Unix() + 1
	}

	if _, err := a.freeze.FreezeUntil(slices.Compact(req.Apps), req.Hard, until, requesterOf(r)); err != nil {
		return nil, err
	}
	return a.getLocalFreeze(r, nil)
}

// getLocalFreeze returns this host's view of the freeze.
func (a *freezeAPI) getLocalFreeze(r *http.Request, _ []byte) (any, error) {
	v := a.freeze.FreezeState()
	out := api.FreezeState{Host: a.self.Name, Frozen: visibleFreeze(r, frozenView(v)), By: v.By, Thawed: v.Thawed}
	if !rightsOf(r).Scoped() { // the records name other apps, so hide them from callers limited to some apps
		out.Records = a.freeze.Records()
	}
	return out, nil
}

// postThaw resumes automatic actions after "ganglion freeze". A freeze can be issued on any host, so the leader may not have
// heard of it yet. The request therefore carries the freezes known to the client's host, and those are lifted too.
func (a *freezeAPI) postThaw(r *http.Request, body []byte) (any, error) {
	var req api.ThawRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	st, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}

	if err := a.freeze.Merge(req.Records); err != nil {
		a.log.Warn("thaw: a freeze record of the asking host was refused", "error", err)
	}
	if !a.freeze.FreezeState().Frozen() {
		return a.getLocalFreeze(r, nil)
	}

	by := a.self.Name
	if c, err := callerOf(r); err == nil && (c.isAgent() || c.via == callerLocal) {
		by = c.peer.Host
	}
	thaw := state.Thaw{Epoch: max(a.freeze.Epoch(), st.LastThaw().Epoch) + 1, By: by, User: requesterOf(r)}
	if _, err := commit(r, a.raft, state.Command{Thaw: &thaw}); err != nil {
		return nil, err
	}

	if st, err = a.raft.LinearizableState(r.Context()); err != nil {
		return nil, err
	}
	if err := a.leader.PublishThaw(st); err != nil {
		return nil, err
	}
	return a.getLocalFreeze(r, nil)
}
