package mesh

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// voterRequestLabel is the label included in the signature of a request to start or stop a Raft server. Stopping a server wipes its
// log, so the receiver must be sure of the sender, even if it does not know who leads. The request is therefore signed with
// the CA key, which only Raft servers hold.
const voterRequestLabel = "voter"

// SignVoterRequest signs a request to start or stop a Raft server, using the mesh's CA key. The signature is valid only for the
// named host.
func SignVoterRequest(state *state.State, host string, req peerapi.VoterRequest) (peerapi.VoterRequest, error) {
	var err error
	req.Seal, err = AuthorityIn(state).SignPayload(voterRequestLabel, voterRequestBytesToSign(host, req))
	return req, err
}

// VerifyVoterRequest rejects a request to start or stop a Raft server, unless a voter has signed it for this host and server.
func VerifyVoterRequest(id *trust.Identity, server string, req peerapi.VoterRequest) error {
	host := id.Peer().Host
	if err := id.VerifyCASignature(voterRequestLabel, voterRequestBytesToSign(host, req), req.Seal); err != nil {
		return api.Errorf(api.CodeDenied, "start or end the raft server of host %s: only the leader may (%v)", host, err)
	}
	if !req.Run && server != "" && req.Server != server {
		return api.Errorf(api.CodeRejected, "end the raft server of host %s: %s is meant, %s runs there", host, clip.Text(req.Server), server)
	}
	return nil
}

func voterRequestBytesToSign(host string, req peerapi.VoterRequest) []byte {
	return fmt.Appendf(nil, "%s %t %q %d", host, req.Run, req.Server, req.Term)
}
