package server

import (
	"errors"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/quorum"
)

// quorumAPI serves the recovery of a lost quorum.
type quorumAPI struct {
	recoverer *quorum.Recoverer
	links     *mesh.Links
	to        *dispatcher
}

func (s *quorumAPI) getSurvey(*http.Request, []byte) (any, error) { return s.recoverer.Survey() }

// postRecover serves the request here, or forwards it to the host with the best log. That host may
// find a survivor with a still better one.
func (s *quorumAPI) postRecover(w http.ResponseWriter, r *http.Request) {
	var req api.QuorumRequest
	body, err := ReadBody(r)
	if err == nil {
		err = Decode(body, &req)
	}
	if err != nil {
		api.WriteError(w, err)
		return
	}
	plan, err := s.recoverer.Recover(r.Context(), req, requester(r))
	best, elsewhere := errors.AsType[*quorum.ElsewhereError](err)
	if !elsewhere || hopsOf(r) >= maxHops {
		s.to.respond(w, r, plan, err)
		return
	}
	out, err := outgoing(r, body, best.Addr, hopsOf(r)+1)
	var resp *http.Response
	if err == nil {
		resp, err = s.links.HTTP.RoundTrip(out) //nolint:bodyclose // passBack closes it
	}
	if err != nil {
		api.WriteError(w, api.Errorf(api.CodeUnknown, "recover on host %s, which has the best log: %v; run the command again", best.Host, err))
		return
	}
	passBack(w, resp)
}
