package server

import (
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// postLeaseRenewal renews leases for a host. Any agent may forward the request: a forged one can
// only keep a lease from expiring.
func (aa *agentsAPI) postLeaseRenewal(r *http.Request, body []byte) (any, error) {
	var req peerapi.LeaseRequest
	if err := decodeFromAgent(body, &req); err != nil {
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
	good, err := aa.grants.RenewLeases(r.Context(), req, id)
	if err != nil {
		return nil, err
	}
	return peerapi.LeaseResponse{Leases: good}, nil
}

// postActionPermission answers a host that asks the leader's permission for an automatic action with mesh-wide effects, such as
// draining itself. The request must come from that host, directly or through a voter.
func (aa *agentsAPI) postActionPermission(r *http.Request, body []byte) (any, error) {
	var req peerapi.PermitRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	if _, err := aa.access.requireHost(r, req.Action.Host, "request a permit"); err != nil {
		return nil, err
	}
	// The field Why appears in events as the author of the change. Workers are not trusted, so the leader writes it for them.
	if _, ok := workerOf(r); ok && req.Action.Op != peerapi.ActNote {
		if req.Action.Rule == "" {
			return nil, api.Errorf(api.CodeInvalid, "request a permit: want the reflex that asks for it")
		}
		req.Action.Why = "reflex " + req.Action.Rule
	}
	if req.Key == "" || len(req.Key) > peerapi.MaxLoanKey {
		return nil, api.Errorf(api.CodeInvalid, "request a permit: want a key of 1 to %d bytes", peerapi.MaxLoanKey)
	}
	return aa.grants.Permit(r.Context(), req)
}

// postLegacyTokenRequest is a legacy route, used by agents of the oldest release. It grants a host rate-limit tokens for
// automatic actions, and takes back unused ones. The request must come from that host, directly or through a voter.
// Otherwise any host could declare another's tokens unused and defeat the limit.
func (aa *agentsAPI) postLegacyTokenRequest(r *http.Request, body []byte) (any, error) {
	var req peerapi.LoanRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	if _, err := aa.access.requireHost(r, req.Host, "borrow"); err != nil {
		return nil, err
	}
	if len(req.Key) > peerapi.MaxLoanKey {
		return nil, api.Errorf(api.CodeInvalid, "borrow: a key has at most %d bytes", peerapi.MaxLoanKey)
	}
	if len(req.For) > peerapi.MaxLoanRules {
		return nil, api.Errorf(api.CodeInvalid, "borrow: for %d reflexes at once, the limit is %d", len(req.For), peerapi.MaxLoanRules)
	}
	if len(req.Settled) > peerapi.MaxSettled {
		return nil, api.Errorf(api.CodeInvalid, "borrow: %d loans are settled at once, the limit is %d", len(req.Settled), peerapi.MaxSettled)
	}
	return aa.grants.Lend(r.Context(), req)
}

// postLegacyAction is a legacy route, used by agents of the oldest release. It commits an automatic action, such as a drain,
// for which the host has already obtained a rate-limit token.
func (aa *agentsAPI) postLegacyAction(r *http.Request, body []byte) (any, error) {
	var req peerapi.ActRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	if _, err := aa.access.requireHost(r, req.Host, "act"); err != nil {
		return nil, err
	}
	return api.ApplyResponse{}, aa.grants.Act(r.Context(), req, r.Header.Get(wire.HeaderRequest))
}
