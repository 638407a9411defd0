package server

import (
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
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
	if req.Key == "" || len(req.Key) > peerapi.MaxPermitKey {
		return nil, api.Errorf(api.CodeInvalid, "request a permit: want a key of 1 to %d bytes", peerapi.MaxPermitKey)
	}
	return aa.grants.Permit(r.Context(), req)
}
