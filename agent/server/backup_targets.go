package server

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/backups"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// targetsAPI serves the backup targets, at the leader.
type targetsAPI struct {
	raft   *mesh.RaftSlot
	keeper *backups.Keeper
}

// getBackups lists backups. An operator of named apps sees those of the apps in this mesh.
func (s *targetsAPI) getBackups(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	q := api.BackupQuery{Target: query.Get("target"), Of: query.Get("of"), Mesh: query.Get("mesh")}
	if app, _, _ := strings.Cut(q.Of, "/"); q.Of != "" {
		if err := checkCovered(r, "list the backups of", app); err != nil {
			return nil, err
		}
	}
	scoped := rightsOf(r).Scoped()
	if scoped && q.Mesh != "" {
		return nil, outOfScope(r, "list the backups of another mesh")
	}
	list, err := s.keeper.List(r.Context(), state, q)
	if err != nil {
		return nil, err
	}
	list.Backups = visible(r, list.Backups, func(b api.Backup) string { return b.Copy })
	for i, t := range list.Targets {
		if scoped {
			list.Targets[i] = api.BackupTarget{Name: t.Name, Error: targetError(r, t.Error)}
		}
	}
	return list, nil
}

// targetError hides restic's words, which name the repository, from an operator of named apps.
func targetError(r *http.Request, why string) string {
	if why != "" && rightsOf(r).Scoped() {
		return "it cannot be read; an operator of the whole mesh can see why"
	}
	return why
}

// postCheck begins a check of a target.
func (s *targetsAPI) postCheck(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	return s.keeper.Check(state, r.PathValue("name"))
}

// postMesh begins a backup of the mesh to a target.
func (s *targetsAPI) postMesh(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	return s.keeper.SaveMesh(state, r.PathValue("name"))
}

// postInit has a target accept the repository at its location, or initialise one.
func (s *targetsAPI) postInit(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	return s.keeper.Init(state, r.PathValue("name"))
}

// checkMeshBackups refuses the holder of a token a new or changed target that takes the keys of the mesh.
func checkMeshBackups(r *http.Request, state *topology.State, targets []intent.BackupTarget) error {
	if _, ok := operatorOf(r); !ok {
		return nil
	}
	for _, t := range targets {
		stored, _ := state.BackupTarget(t.Name)
		is, _ := json.Marshal(t) // strings and numbers only
		was, _ := json.Marshal(stored.Spec)
		if t.Mesh != nil && !bytes.Equal(is, was) {
			return api.Errorf(api.CodeDenied, "declare backup target %s: its mesh block sends it the keys of the mesh; %s", clip.Text(t.Name), readKeys.remedy())
		}
	}
	return nil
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
