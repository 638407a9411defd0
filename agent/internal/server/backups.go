package server

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// backupTargetsAPI serves the backup targets, at the leader.
type backupTargetsAPI struct {
	raft    *mesh.LocalRaftServer
	backups *backups.Manager
}

// getBackups lists backups. An operator whose token is limited to some apps sees only their backups, and only of this mesh.
func (a *backupTargetsAPI) getBackups(r *http.Request, _ []byte) (any, error) {
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}

	query := r.URL.Query()
	q := api.BackupQuery{Target: query.Get("target"), Of: query.Get("of"), Mesh: query.Get("mesh")}
	if app, _, _ := strings.Cut(q.Of, "/"); q.Of != "" {
		if err := checkCoveredByRights(r, "list the backups of", app); err != nil {
			return nil, err
		}
	}
	scoped := rightsOf(r).Scoped()
	if scoped && q.Mesh != "" {
		return nil, outOfScopeError(r, "list the backups of another mesh")
	}

	list, err := a.backups.List(r.Context(), state, q)
	if err != nil {
		return nil, err
	}
	list.Backups = filterVisible(r, list.Backups, func(b api.Backup) string { return b.Copy })
	for i, t := range list.Targets {
		if scoped {
			list.Targets[i] = api.BackupTarget{Name: t.Name, Error: backupTargetErrorText(r, t.Error)}
		}
	}
	return list, nil
}

// backupTargetErrorText hides restic's error message from users whose rights cover only some apps, because it can reveal the
// repository's location. They get a generic message instead.
func backupTargetErrorText(r *http.Request, why string) string {
	if why != "" && rightsOf(r).Scoped() {
		return "it cannot be read; an operator of the whole mesh can see why"
	}
	return why
}

// postIntegrityCheck starts an integrity check of a backup target.
func (a *backupTargetsAPI) postIntegrityCheck(r *http.Request, body []byte) (any, error) {
	var req api.CheckRequest
	if len(body) > 0 {
		if err := Decode(body, &req); err != nil {
			return nil, err
		}
	}
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	if req.ReadAll {
		return a.backups.RequestFullRepositoryCheck(state, r.PathValue("name"))
	}
	return a.backups.RequestRepositoryCheck(state, r.PathValue("name"))
}

// getIntegrityCheck returns the report of the last check of a target.
func (a *backupTargetsAPI) getIntegrityCheck(r *http.Request, _ []byte) (any, error) {
	return a.backups.LastCheckReport(r.PathValue("name")), nil
}

// postMeshBackup begins a backup of the mesh to a target.
func (a *backupTargetsAPI) postMeshBackup(r *http.Request, _ []byte) (any, error) {
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	return a.backups.RequestMeshStateBackup(state, r.PathValue("name"))
}

// postInitRepository makes a backup target adopt the repository at its location, or initialise a new one.
func (a *backupTargetsAPI) postInitRepository(r *http.Request, _ []byte) (any, error) {
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	return a.backups.RequestRepositoryInit(state, r.PathValue("name"))
}

// checkMeshBackupAccess keeps users who logged in with a token from adding or changing a backup target that stores the
// mesh's own state. Those backups contain the mesh's private keys.
func checkMeshBackupAccess(r *http.Request, state *state.State, targets []intent.BackupTarget) error {
	if _, ok := operatorOf(r); !ok {
		return nil
	}
	for _, t := range targets {
		stored, _ := state.BackupTarget(t.Name)
		newSpec, _ := json.Marshal(t) // cannot fail, because a target has only strings and numbers
		oldSpec, _ := json.Marshal(stored.Spec)
		if t.Mesh != nil && !bytes.Equal(newSpec, oldSpec) {
			return readKeys.deniedf("declare backup target %s: its mesh block sends it the keys of the mesh", clip.Text(t.Name))
		}
	}
	return nil
}

// deleteTarget removes a target. Its repository stays as it is.
func (a *backupTargetsAPI) deleteTarget(r *http.Request, _ []byte) (any, error) {
	name := r.PathValue("name")
	before, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	res, err := commit(r, a.raft, state.Command{DeleteTarget: &state.DeleteTarget{Name: name}})
	if err != nil {
		return nil, err
	}
	gone := intent.Change{Op: intent.OpRemove, Kind: intent.ChangeBackupTarget, Name: name}
	return api.ApplyResponse{
		Revision: res.Revision, Changes: []intent.Change{gone},
		Unguarded: state.WarnIfAlertsOrBackupsEnd(before, []intent.Change{gone}),
	}, nil
}
