package server

import (
	"errors"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/quorum"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// postRecover recovers a lost quorum on this host, or forwards the request to the host with the most complete Raft log.
// That host may forward it again, if it finds a still better log.
func (s *Server) postRecover(w http.ResponseWriter, r *http.Request) {
	var req api.QuorumRequest
	body, err := ReadBody(r)
	if err == nil {
		err = control.Decode(body, &req)
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	plan, err := control.RecoverQuorum.Call(r.Context(), s.control, callerOf(r), req)
	best, elsewhere := errors.AsType[*quorum.NewerLogElsewhereError](err)
	if !elsewhere || callerOf(r).Hops >= maxHops {
		s.respond(w, r, plan, err)
		return
	}

	out, err := newForwardedRequest(r, body, best.Addr, callerOf(r).Hops+1)
	var resp *http.Response
	if err == nil {
		resp, err = s.connections.HTTP.RoundTrip(out) //nolint:bodyclose // copyResponse closes it
	}
	if err != nil {
		wire.WriteError(w, api.Errorf(api.CodeUnknown, "recover on host %s, which has the best log: %v; run the command again", best.Host, err))
		return
	}
	copyResponse(w, resp)
}
