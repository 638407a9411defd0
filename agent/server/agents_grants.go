package server

import (
	"net/http"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// postLease renews leases for a host. Any agent may forward the request: a forged one can
// only keep a lease from expiring.
func (s *agentsAPI) postLease(r *http.Request, body []byte) (any, error) {
	var req api.LeaseRequest
	if err := decodeAgents(body, &req); err != nil {
		return nil, err
	}
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	id := ""
	switch {
	case c.isHost(req.Host):
		id = mesh.CertID(r.TLS.PeerCertificates[0])
	case c.forwardsFor(req.Host):
	default:
		return nil, api.Errorf(api.CodeDenied, "renew leases of host %s: only its own agent may", clip.Text(req.Host))
	}
	good, err := s.grants.RenewLeases(r.Context(), req, id)
	if err != nil {
		return nil, err
	}
	return api.LeaseResponse{Leases: good}, nil
}

// postPermit answers a host's request for a mesh-wide action. Only a voter may forward it.
func (s *agentsAPI) postPermit(r *http.Request, body []byte) (any, error) {
	var req api.PermitRequest
	if err := decodeAgents(body, &req); err != nil {
		return nil, err
	}
	if _, err := s.access.onlyFor(r, req.Action.Host, "request a permit"); err != nil {
		return nil, err
	}
	if _, ok := workerOf(r); ok && req.Action.Op != api.ActNote && !strings.HasPrefix(req.Action.Why, "reflex ") { // events name it as the requester
		return nil, api.Errorf(api.CodeInvalid, "request a permit: want the reflex that asks for it")
	}
	if req.Key == "" || len(req.Key) > api.MaxLoanKey {
		return nil, api.Errorf(api.CodeInvalid, "request a permit: want a key of 1 to %d bytes", api.MaxLoanKey)
	}
	return s.grants.Permit(r.Context(), req)
}

// postLoan lends tokens to an agent of the first release, and settles its loans. Only a voter
// may forward it: a forged request would free tokens that were spent.
func (s *agentsAPI) postLoan(r *http.Request, body []byte) (any, error) {
	var req api.LoanRequest
	if err := decodeAgents(body, &req); err != nil {
		return nil, err
	}
	if _, err := s.access.onlyFor(r, req.Host, "borrow"); err != nil {
		return nil, err
	}
	if len(req.Key) > api.MaxLoanKey {
		return nil, api.Errorf(api.CodeInvalid, "borrow: a key has at most %d bytes", api.MaxLoanKey)
	}
	if len(req.For) > api.MaxLoanRules {
		return nil, api.Errorf(api.CodeInvalid, "borrow: for %d reflexes at once, the limit is %d", len(req.For), api.MaxLoanRules)
	}
	if len(req.Settled) > api.MaxSettled {
		return nil, api.Errorf(api.CodeInvalid, "borrow: %d loans are settled at once, the limit is %d", len(req.Settled), api.MaxSettled)
	}
	return s.grants.Lend(r.Context(), req)
}

// postAct commits an action for an agent of the first release, which has borrowed its token.
func (s *agentsAPI) postAct(r *http.Request, body []byte) (any, error) {
	var req api.ActRequest
	if err := decodeAgents(body, &req); err != nil {
		return nil, err
	}
	if _, err := s.access.onlyFor(r, req.Host, "act"); err != nil {
		return nil, err
	}
	return api.ApplyResponse{}, s.grants.Act(r.Context(), req, r.Header.Get(api.HeaderRequest))
}
