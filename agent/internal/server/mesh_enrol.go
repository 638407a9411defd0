package server

import (
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// maxSeeds bounds the members that are sent to a joining host.
const maxSeeds = 16

// postEnrol checks a token, and enrols its bearer as a host or logs them in as an operator.
func (ma *meshAPI) postEnrol(r *http.Request, body []byte) (any, error) {
	var req trust.JoinRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	state, err := ma.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	stored, err := verifyPresentedToken(state, req, time.Now())
	if err != nil {
		return nil, err
	}

	if req.IsLogin() {
		return login(r, ma.raft, state, stored, req.CSR)
	}

	// Host ids are public. Without this check, any bearer of a token could get a certificate for an enrolled host.
	if id, err := mesh.CSRID(req.CSR); err != nil || id != req.HostID {
		return nil, api.Errorf(api.CodeInvalid, "enrol host %s: its id is not that of its key", req.Host)
	}
	if why := stored.WhyNotValidFor(req.Host, req.HostID); why != "" {
		return nil, api.Errorf(api.CodeDenied, "%s", why)
	}
	return ma.enrol(r, state, stored, req)
}

// enrol makes the bearer of a valid join token a host of the mesh.
func (ma *meshAPI) enrol(r *http.Request, st *state.State, stored state.PutToken, req trust.JoinRequest) (any, error) {
	if err := ma.checkNameFree(st, req); err != nil {
		return nil, err
	}
	tr := st.Trust()
	cert, err := ma.signHostCertificate(st, req, stored.ForWorkers())
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "%v", err)
	}

	cmd := state.Command{
		EnrolHost: &state.EnrolHost{Name: req.Host, ID: req.HostID, Token: stored.ID, Worker: stored.ForWorkers()},
		By:        trust.RoleToken + "/" + stored.ID,
	}
	if _, err := commit(r, ma.raft, cmd); err != nil {
		return nil, err
	}
	return trust.JoinResponse{
		MeshID: st.MeshID(), MeshName: st.MeshName(), Role: stored.Role,
		Cert: cert, CA: tr.CACert, GossipKey: tr.GossipKey, Seeds: ma.gossipSeeds(),
	}, nil
}

// checkNameFree refuses a joining host whose name another host already has, and suggests a remedy.
func (ma *meshAPI) checkNameFree(state *state.State, req trust.JoinRequest) error {
	h, ok := state.Host(req.Host)
	if !ok || h.ID == req.HostID {
		return nil
	}
	return api.Errorf(api.CodeRejected, "mesh %s has a host named %s already, with another key; if this is that host, installed anew, "+
		"run ganglion remove %s --force on a member and join again; else set another name", state.MeshName(), req.Host, req.Host)
}

// gossipSeeds lists the gossip addresses of live members, for a joining host.
func (ma *meshAPI) gossipSeeds() []string {
	var out []string
	for _, m := range ma.pool.Members() {
		if m.Status == gossip.StatusAlive && len(out) < maxSeeds {
			out = append(out, net.JoinHostPort(m.Addr, strconv.Itoa(m.Port)))
		}
	}
	return out
}
