package backups

import (
	"context"
	"io"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use RequestRepositoryCheck.
func (mgr *Manager) Check(state *topology.State, target string) (api.BackupChore, error) {
	return mgr.RequestRepositoryCheck(state, target)
}

// Deprecated: Use MaintenanceStatus.
func (mgr *Manager) Chores() (list []api.BackupChore) { return mgr.MaintenanceStatus() }

// Deprecated: Use RequestRepositoryInit.
func (mgr *Manager) Init(state *topology.State, target string) (api.BackupChore, error) {
	return mgr.RequestRepositoryInit(state, target)
}

// Deprecated: Use RunWhileLeader.
func (mgr *Manager) Lead(ctx context.Context, node *consensus.Node) { mgr.RunWhileLeader(ctx, node) }

// Deprecated: Use RequestMeshStateBackup.
func (mgr *Manager) SaveMesh(state *topology.State, target string) (api.BackupChore, error) {
	return mgr.RequestMeshStateBackup(state, target)
}

// Deprecated: Use SnapshotSubjectForCopy.
func Subject(mesh string, key topology.CopyKey) restic.BackupSource {
	return SnapshotSubjectForCopy(mesh, key)
}

// Deprecated: Use ReadFiles.
func (mgr *Manager) ListFiles(ctx context.Context, state *topology.State, b api.Backup, userPath string, w io.Writer) error {
	_, err := mgr.ReadFiles(ctx, state, FilesRequest{Backup: b, Path: userPath, List: true}, w)
	return err
}

// Deprecated: Use ReadFiles.
func (mgr *Manager) WriteFilesAsTar(ctx context.Context, state *topology.State, b api.Backup, userPath string, w io.Writer) error {
	_, err := mgr.ReadFiles(ctx, state, FilesRequest{Backup: b, Path: userPath}, w)
	return err
}
