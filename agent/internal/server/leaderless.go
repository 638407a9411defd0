package server

import (
	"context"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// atLeaderOrStale serves a read at the leader. If there is no leader and the caller allows stale
// data, the second operation answers instead.
func (d *dispatcher) atLeaderOrStale(atLeader, stale control.Bound) route {
	strict := d.atLeader(atLeader).serve
	return route{atLeader.Permission, func(w http.ResponseWriter, r *http.Request) {
		switch mode := r.URL.Query().Get("stale"); {
		case mode == api.StaleNow:
			d.answerStale(w, r, stale)
		case mode != api.StaleAllowed:
			strict(w, r)
		// An election may be in progress, so do not answer with stale data yet. The host that forwarded this request will
		// retry until there is a leader.
		case callerOf(r).Hops > 0 && !d.router.QuorumGone():
			strict(w, r)
		case !d.tryAnswerAtLeader(w, r, atLeader):
			d.answerStale(w, r, stale)
		}
	}}
}

// tryAnswerAtLeader waits for a leader, has it answer r, and reports whether that worked. It gives up when the quorum is lost
// or after mesh.LeaderTimeout.
func (d *dispatcher) tryAnswerAtLeader(w http.ResponseWriter, r *http.Request, op control.Bound) bool {
	ctx, cancel := context.WithTimeout(r.Context(), mesh.LeaderTimeout)
	defer cancel()
	for !d.router.QuorumGone() {
		if done, _ := d.tryLeader(w, r, nil, callerOf(r).Hops, op); done {
			return true
		}
		if !d.awaitLeader(ctx) {
			break
		}
	}
	return false
}

// answerStale answers a read from the last known state, without a leader. If this host has no Raft state, it first tries to
// forward the request to a host that does.
func (d *dispatcher) answerStale(w http.ResponseWriter, r *http.Request, op control.Bound) {
	state := d.router.KnownState()
	if state.MeshID() == "" && callerOf(r).Hops == 0 && d.relayToRaftServer(w, r) {
		return
	}

	mark := api.Leaderless{Quorum: d.router.Quorum(), Host: d.self.Name, Revision: state.Revision()}
	mark.Behind = mark.Revision > 0 && d.assignments.Current().Index > mark.Revision
	if !mark.Gone() {
		mark.Why = d.noLeader().Error()
	}

	v, err := d.call(op, r, nil)
	if api.CodeOf(err) == api.CodeNotFound { // only a leader can say that something does not exist
		err = api.Errorf(api.CodeNoLeader, "%v; %s", err, mark.Trouble())
	}
	wire.MarkLeaderless(mark, w.Header())
	d.respond(w, r, v, err)
}

// relayToRaftServer forwards r to the hosts with a Raft server, passes on the first answer, and reports whether there was one.
func (d *dispatcher) relayToRaftServer(w http.ResponseWriter, r *http.Request) bool {
	staleReq := r.Clone(r.Context())
	staleReq.URL.RawQuery = queryWith(r.URL.Query(), "stale", api.StaleNow).Encode()
	ctx, cancel := context.WithTimeout(r.Context(), 2*control.AskHostsTimeout)
	defer cancel()
	for _, m := range d.pool.Tagged(mesh.TagRaftID) {
		if m.Name == d.self.Name {
			continue
		}
		if resp, _ := d.forwardTo(ctx, staleReq, nil, m.Tags[mesh.TagMesh], 1); resp != nil {
			copyResponse(w, resp)
			return true
		}
	}
	return false
}
