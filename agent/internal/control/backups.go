package control

import (
	"context"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// listBackups lists backups. An operator whose token is limited to some apps sees only their backups, and only of this mesh.
func (ctl *Control) listBackups(ctx context.Context, tx *transaction, q api.BackupQuery) (api.Backups, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.Backups{}, err
	}

	if app, _, _ := strings.Cut(q.Of, "/"); q.Of != "" {
		if err := tx.caller.CheckCovers("list the backups of", app); err != nil {
			return api.Backups{}, err
		}
	}
	scoped := tx.caller.Rights().Scoped()
	if scoped && q.Mesh != "" {
		return api.Backups{}, tx.caller.OutOfScope("list the backups of another mesh")
	}

	list, err := ctl.cfg.Backups.List(ctx, state, q)
	if err != nil {
		return api.Backups{}, err
	}
	list.Backups = rights.Visible(tx.caller, list.Backups, func(b api.Backup) string { return b.Copy })
	for i, t := range list.Targets {
		if scoped {
			list.Targets[i] = api.BackupTarget{Name: t.Name, Error: tx.caller.VisibleBackupTargetError(t.Error)}
		}
	}
	return list, nil
}

// checkBackupTarget starts an integrity check of a backup target.
func (ctl *Control) checkBackupTarget(ctx context.Context, tx *transaction, req Named[api.CheckRequest]) (api.BackupChore, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.BackupChore{}, err
	}
	if req.Body.ReadAll {
		return ctl.cfg.Backups.RequestFullRepositoryCheck(state, req.Name)
	}
	return ctl.cfg.Backups.RequestRepositoryCheck(state, req.Name)
}

// getBackupTargetCheck returns the report of the last check of a target.
func (ctl *Control) getBackupTargetCheck(_ context.Context, _ *transaction, name string) (api.CheckReport, error) {
	return ctl.cfg.Backups.LastCheckReport(name), nil
}

// backUpMesh begins a backup of the mesh to a target.
func (ctl *Control) backUpMesh(ctx context.Context, tx *transaction, name string) (api.BackupChore, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.BackupChore{}, err
	}
	return ctl.cfg.Backups.RequestMeshStateBackup(state, name)
}

// initBackupTarget makes a backup target adopt the repository at its location, or initialise a new one.
func (ctl *Control) initBackupTarget(ctx context.Context, tx *transaction, name string) (api.BackupChore, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.BackupChore{}, err
	}
	return ctl.cfg.Backups.RequestRepositoryInit(state, name)
}

// deleteBackupTarget removes a target. Its repository stays as it is.
func (ctl *Control) deleteBackupTarget(ctx context.Context, tx *transaction, name string) (api.ApplyResponse, error) {
	return deleteDeclaration(ctx, tx, intent.ChangeBackupTarget, name, state.Command{DeleteTarget: &state.DeleteTarget{Name: name}})
}
