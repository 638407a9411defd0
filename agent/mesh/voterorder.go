package mesh

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/trust"
)

// sealVoter is the signing purpose of a leader's order to start or stop a Raft server. Stopping a server wipes its log,
// and a host may not know the leader, so the signature proves that a voter sent the order.
const sealVoter = "voter"

// SealOrder signs req, an order to start or stop a Raft server, for one host with the key of the mesh's CA.
func SealOrder(state *topology.State, host string, req api.VoterRequest) (api.VoterRequest, error) {
	var err error
	req.Seal, err = AuthorityIn(state).Seal(sealVoter, voterOrderText(host, req))
	return req, err
}

// CheckOrder refuses an order to start or stop a Raft server, unless a voter has signed it for this host and server.
func CheckOrder(id *trust.Identity, server string, req api.VoterRequest) error {
	host := id.Peer().Host
	if err := id.CheckSealed(sealVoter, voterOrderText(host, req), req.Seal); err != nil {
		return api.Errorf(api.CodeDenied, "start or end the raft server of host %s: only the leader may (%v)", host, err)
	}
	if !req.Run && server != "" && req.Server != server {
		return api.Errorf(api.CodeRejected, "end the raft server of host %s: %s is meant, %s runs there", host, clip.Text(req.Server), server)
	}
	return nil
}

func voterOrderText(host string, req api.VoterRequest) []byte {
	return fmt.Appendf(nil, "%s %t %q %d", host, req.Run, req.Server, req.Term)
}
