package mesh

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/trust"
)

// sealVoter is the purpose of the seal on a leader's order to start or end a Raft server.
// Ending a server wipes its log, and a host may not know the leader, so the seal proves that a
// voter sent the order.
const sealVoter = "voter"

// SealOrder seals req for one host with the mesh's authority.
func SealOrder(state *topology.State, host string, req api.VoterRequest) (api.VoterRequest, error) {
	var err error
	req.Seal, err = AuthorityIn(state).Seal(sealVoter, orderText(host, req))
	return req, err
}

// CheckOrder refuses an order that no voter has sealed for this host and server.
func CheckOrder(id *trust.Identity, server string, req api.VoterRequest) error {
	host := id.Peer().Host
	if err := id.CheckSealed(sealVoter, orderText(host, req), req.Seal); err != nil {
		return api.Errorf(api.CodeDenied, "start or end the raft server of host %s: only the leader may (%v)", host, err)
	}
	if !req.Run && server != "" && req.Server != server {
		return api.Errorf(api.CodeRejected, "end the raft server of host %s: %s is meant, %s runs there", host, clip.Text(req.Server), server)
	}
	return nil
}

func orderText(host string, req api.VoterRequest) []byte {
	return fmt.Appendf(nil, "%s %t %q %d", host, req.Run, req.Server, req.Term)
}
