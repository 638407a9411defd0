package server

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// certificatesAPI serves the root certificate of the mesh's CA for routes, and requests to renew certificates.
type certificatesAPI struct {
	raft *mesh.LocalRaftServer
}

func (a *certificatesAPI) getCA(r *http.Request, _ []byte) (any, error) {
	st, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	_, authority := state.CertificateKeys(st)
	block, _ := pem.Decode([]byte(authority.Public))
	if block == nil {
		return nil, api.Errorf(api.CodeRejected, `read the root of the mesh's CA: there is none yet; it comes with the first route that has tls = "mesh"`)
	}
	root, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("read the root of the mesh's CA: %w", err)
	}
	return api.CA{Root: authority.Public, Zones: root.PermittedDNSDomains}, nil
}

func (a *certificatesAPI) postRenew(r *http.Request, body []byte) (any, error) {
	var req api.RenewRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if len(req.Names) > state.MaxRoutes {
		return nil, api.Errorf(api.CodeInvalid, "renew certificates: %d names, the limit is %d", len(req.Names), state.MaxRoutes)
	}
	for try := 1; ; try++ { // the leader may record a certificate between the read and the commit
		st, err := a.raft.LinearizableState(r.Context())
		if err != nil {
			return nil, err
		}
		put, rejected := state.NewRenewal(st, req.Names, req.Keys)
		if rejected != nil {
			return nil, mesh.Rejection(rejected)
		}
		res, err := commit(r, a.raft, state.Command{PutCertificates: &put})
		if res.Err == nil || res.Err.Kind != topology.RejectConflict || try == renewTries {
			return api.ApplyResponse{Revision: res.Revision}, err
		}
	}
}

// renewTries bounds how often one request to renew is proposed.
const renewTries = 10
