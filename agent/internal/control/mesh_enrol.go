package control

import (
	"context"
	"net"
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

// enrol checks a token, and enrols its bearer as a host or logs them in as an operator.
func (ctl *Control) enrol(ctx context.Context, tx *transaction, req trust.JoinRequest) (trust.JoinResponse, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return trust.JoinResponse{}, err
	}
	stored, err := verifyPresentedToken(state, req, time.Now())
	if err != nil {
		return trust.JoinResponse{}, err
	}

	if req.IsLogin() {
		return login(ctx, tx, state, stored, req.CSR)
	}

	// Host ids are public. Without this check, any bearer of a token could get a certificate for an enrolled host.
	if id, err := mesh.CSRID(req.CSR); err != nil || id != req.HostID {
		return trust.JoinResponse{}, api.Errorf(api.CodeInvalid, "enrol host %s: its id is not that of its key", req.Host)
	}
	if why := stored.WhyNotValidFor(req.Host, req.HostID); why != "" {
		return trust.JoinResponse{}, api.Errorf(api.CodeDenied, "%s", why)
	}
	return ctl.enrolHost(ctx, tx, state, stored, req)
}

// enrolHost makes the bearer of a valid join token a host of the mesh.
func (ctl *Control) enrolHost(ctx context.Context, tx *transaction, st *state.State, stored state.PutToken, req trust.JoinRequest) (trust.JoinResponse, error) {
	if err := ctl.checkNameFree(st, req); err != nil {
		return trust.JoinResponse{}, err
	}
	tr := st.Trust()
	cert, err := ctl.signHostCertificate(st, req, stored.ForWorkers())
	if err != nil {
		return trust.JoinResponse{}, api.Errorf(api.CodeInvalid, "%v", err)
	}

	cmd := state.Command{
		EnrolHost: &state.EnrolHost{Name: req.Host, ID: req.HostID, Token: stored.ID, Worker: stored.ForWorkers()},
		By:        trust.RoleToken + "/" + stored.ID,
	}
	if _, err := tx.commit(ctx, cmd); err != nil {
		return trust.JoinResponse{}, err
	}
	return trust.JoinResponse{
		MeshID: st.MeshID(), MeshName: st.MeshName(), Role: stored.Role,
		Cert: cert, CA: tr.CACert, GossipKey: tr.GossipKey, Seeds: ctl.gossipSeeds(),
	}, nil
}

// checkNameFree refuses a joining host whose name another host already has, and suggests a remedy.
func (ctl *Control) checkNameFree(state *state.State, req trust.JoinRequest) error {
	h, ok := state.Host(req.Host)
	if !ok || h.ID == req.HostID {
		return nil
	}
	return api.Errorf(api.CodeRejected, "mesh %s has a host named %s already, with another key; if this is that host, installed anew, "+
		"run ganglion remove %s --force on a member and join again; else set another name", state.MeshName(), req.Host, req.Host)
}

// gossipSeeds lists the gossip addresses of live members, for a joining host.
func (ctl *Control) gossipSeeds() []string {
	var out []string
	for _, m := range ctl.pool.Members() {
		if m.Status == gossip.StatusAlive && len(out) < maxSeeds {
			out = append(out, net.JoinHostPort(m.Addr, strconv.Itoa(m.Port)))
		}
	}
	return out
}
