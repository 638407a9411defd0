package server

import (
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// targetsAPI serves the backup targets, at the leader.
type targetsAPI struct {
	raft *mesh.RaftSlot
}

// deleteTarget removes a target. Its repository stays as it is.
func (s *targetsAPI) deleteTarget(r *http.Request, _ []byte) (any, error) {
	name := r.PathValue("name")
	res, err := commit(r, s.raft, topology.Command{DeleteTarget: &topology.DeleteTarget{Name: name}})
	if err != nil {
		return nil, err
	}
	gone := intent.Change{Op: intent.OpRemove, Kind: intent.ChangeBackupTarget, Name: name}
	return api.ApplyResponse{Revision: res.Revision, Changes: []intent.Change{gone}}, nil
}
