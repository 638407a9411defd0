package control

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

func (ctl *Control) getCA(ctx context.Context, tx *transaction, _ None) (api.CA, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.CA{}, err
	}
	_, authority := state.CertificateKeys(st)
	block, _ := pem.Decode([]byte(authority.Public))
	if block == nil {
		return api.CA{}, api.Errorf(api.CodeRejected, `read the root of the mesh's CA: there is none yet; it comes with the first route that has tls = "mesh"`)
	}
	root, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return api.CA{}, fmt.Errorf("read the root of the mesh's CA: %w", err)
	}
	return api.CA{Root: authority.Public, Zones: root.PermittedDNSDomains}, nil
}

func (ctl *Control) renewCertificates(ctx context.Context, tx *transaction, req api.RenewRequest) (api.ApplyResponse, error) {
	if len(req.Names) > state.MaxRoutes {
		return api.ApplyResponse{}, api.Errorf(api.CodeInvalid, "renew certificates: %d names, the limit is %d", len(req.Names), state.MaxRoutes)
	}
	for try := 1; ; try++ { // the leader may record a certificate between the read and the commit
		st, err := tx.read(ctx)
		if err != nil {
			return api.ApplyResponse{}, err
		}
		put, rejected := state.NewRenewal(st, req.Names, req.Keys)
		if rejected != nil {
			return api.ApplyResponse{}, mesh.Rejection(rejected)
		}
		res, err := tx.commit(ctx, state.Command{PutCertificates: &put})
		if res.Err == nil || res.Err.Kind != topology.RejectConflict || try == renewTries {
			return api.ApplyResponse{Revision: res.Revision}, err
		}
	}
}

// renewTries bounds how often one request to renew is proposed.
const renewTries = 10
