package server

import (
	"errors"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/quorum"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// quorumAPI serves the recovery of a lost quorum.
type quorumAPI struct {
	recoverer   *quorum.Recoverer
	connections *mesh.HostConnections
	dispatcher  *dispatcher
}

func (a *quorumAPI) getRecoverySurvey(*http.Request, []byte) (any, error) {
	return a.recoverer.LocalStateForRecovery()
}

// postRecover recovers a lost quorum on this host, or forwards the request to the host with the most complete Raft log.
// That host may forward it again, if it finds a still better log.
func (a *quorumAPI) postRecover(w http.ResponseWriter, r *http.Request) {
	var req api.QuorumRequest
	body, err := ReadBody(r)
	if err == nil {
		err = Decode(body, &req)
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	plan, err := a.recoverer.Recover(r.Context(), req, requesterOf(r))
	best, elsewhere := errors.AsType[*quorum.NewerLogElsewhereError](err)
	if !elsewhere || forwardingHops(r) >= maxHops {
		a.dispatcher.respond(w, r, plan, err)
		return
	}

	out, err := newForwardedRequest(r, body, best.Addr, forwardingHops(r)+1)
	var resp *http.Response
	if err == nil {
		resp, err = a.connections.HTTP.RoundTrip(out) //nolint:bodyclose // copyResponse closes it
	}
	if err != nil {
		wire.WriteError(w, api.Errorf(api.CodeUnknown, "recover on host %s, which has the best log: %v; run the command again", best.Host, err))
		return
	}
	copyResponse(w, resp)
}
