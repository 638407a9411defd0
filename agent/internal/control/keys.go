package control

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/keys"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// getKeyStatus returns the phase of the rotation, and the keys and certificate of each host.
func (ctl *Control) getKeyStatus(ctx context.Context, tx *transaction, _ None) (api.KeyStatus, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.KeyStatus{}, err
	}
	return keys.Status(state, ctl.pool.Members(), ctl.reports, time.Now()), nil
}

// rotateKeys begins a rotation. The leader's loop takes it through its phases.
func (ctl *Control) rotateKeys(ctx context.Context, tx *transaction, _ None) (api.KeyStatus, error) {
	if _, err := tx.read(ctx); err != nil {
		return api.KeyStatus{}, err
	}
	key := make([]byte, state.GossipKeyBytes)
	rand.Read(key) //nolint:errcheck // never fails
	if _, err := tx.commit(ctx, state.Command{RotateGossip: &state.RotateGossipKey{Key: key}}); err != nil {
		return api.KeyStatus{}, err
	}
	// The rotation has begun, so the request must not fail now: the client would retry and start a second one. Hence read
	// the local state, which cannot fail.
	return keys.Status(tx.latest(), ctl.pool.Members(), ctl.reports, time.Now()), nil
}

// signHostCertificate signs the certificate of a joining host.
func (ctl *Control) signHostCertificate(state *state.State, req trust.JoinRequest, worker bool) ([]byte, error) {
	if worker {
		return mesh.AuthorityIn(state).SignWorker(req.CSR, req.Host, ctl.self.Identity.ExpiryCheckTime(), ctl.cfg.CertificateLife)
	}
	return mesh.AuthorityIn(state).SignHost(req.CSR, req.Host, ctl.self.Identity.ExpiryCheckTime(), ctl.cfg.CertificateLife)
}
