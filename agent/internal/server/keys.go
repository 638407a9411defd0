package server

import (
	"crypto/rand"
	"net/http"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/keys"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// keysAPI serves the rotation of the gossip key. The keys themselves never pass through the API.
type keysAPI struct {
	pool    *gossip.Pool
	raft    *mesh.LocalRaftServer
	reports HostReports
}

// getKeyStatus returns the phase of the rotation, and the keys and certificate of each host.
func (a *keysAPI) getKeyStatus(r *http.Request, _ []byte) (any, error) {
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	return keys.Status(state, a.pool.Members(), a.reports, time.Now()), nil
}

// postRotate begins a rotation. The leader's loop takes it through its phases.
func (a *keysAPI) postRotate(r *http.Request, _ []byte) (any, error) {
	st, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	key := make([]byte, state.GossipKeyBytes)
	rand.Read(key) //nolint:errcheck // never fails
	if _, err := commit(r, a.raft, state.Command{RotateGossip: &state.RotateGossipKey{Key: key}}); err != nil {
		return nil, err
	}
	// The rotation has begun, so the request must not fail now: the client would retry and start a second one. Hence read
	// the local state, which cannot fail.
	if node := a.raft.Node(); node != nil {
		st = node.State()
	}
	return keys.Status(st, a.pool.Members(), a.reports, time.Now()), nil
}

// signHostCertificate signs the certificate of a joining host.
func (ma *meshAPI) signHostCertificate(state *state.State, req trust.JoinRequest, worker bool) ([]byte, error) {
	if worker {
		return mesh.AuthorityIn(state).SignWorker(req.CSR, req.Host, ma.self.Identity.ExpiryCheckTime(), ma.certLife)
	}
	return mesh.AuthorityIn(state).SignHost(req.CSR, req.Host, ma.self.Identity.ExpiryCheckTime(), ma.certLife)
}
