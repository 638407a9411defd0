package agent

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/dumps"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/proofs"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// secretTimeout is how long a backup waits for the voters to send the secrets of its target.
const secretTimeout = 30 * time.Second

// openDataAndMirrors builds the parts that manage the data of copies and their mirrors.
func (m *meshMember) openDataAndMirrors() (err error) {
	locator := &dataLocator{self: m.self, pool: m.pool, connections: m.connections}
	cfg := m.dataConfig(locator)
	cfg.Mirrors = mirrors.Config{
		Mesh: m.self.MeshName(), MeshID: m.self.MeshID(), Home: locator.mirrorSyncEndpoint, Repository: m.backupRepository,
		Pause: func(ctx context.Context, ids []workload.CopyID, limit time.Duration) (workload.Pause, error) {
			return m.copies.Pause(ctx, ids, limit)
		},
		Ready:    func(id workload.CopyID) bool { return m.copies.Ready(id) },
		Selected: func(id workload.CopyID, port string) bool { return m.copies.IsSelectedForTraffic(id, port) },
		Dump: func(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error {
			return m.copies.RunBackupDumpCommand(ctx, id, argv, w)
		},
	}
	if m.data, err = volumes.New(cfg); err == nil {
		m.mirrors = m.data.Mirrors
	}
	return err
}

func (m *meshMember) newProver() *proofs.Prover {
	return proofs.New(proofs.Config{
		Mesh: m.self.MeshName(), MeshID: m.self.MeshID(),
		AppDirs: appDirs(m.store, m.driver), CopyDir: m.driver.dirs.CopyDir, ImageDir: m.store.path(dirProofImage),
		Repository: m.backupRepository, HostPath: m.paths.Bind, Hidden: m.paths.DirsToHideInMount, Logger: m.log,
		RunScratch:     func(ctx context.Context, req copies.RestoreTest) error { return m.copies.RunRestoreTest(ctx, req) },
		AwaitNoScratch: func(ctx context.Context, id workload.CopyID) error { return m.copies.AwaitRestoreTestStopped(ctx, id) },
		LastBackup:     m.lastBackupOf,
		Report:         m.reportRestoreResult,
	})
}

// lastBackupOf returns the state of a copy's backups, as the leader knows it.
func (m *meshMember) lastBackupOf(ctx context.Context, key topology.CopyKey) (topology.BackupStatus, error) {
	var app topology.AppStatus
	err := m.connections.Client(m.self.Addr()).Get(ctx, "/v1/status", url.Values{"app": {key.App}}, &app)
	if b := troubles.DataOf(app, key.String()).Backup; b != nil {
		return *b, err
	}
	return topology.BackupStatus{}, err
}

func (m *meshMember) newDumpLoader() *dumps.Loader {
	return dumps.New(dumps.Config{
		Dir: m.store.path(dirLoads), Repository: m.backupRepository, Report: m.reportRestoreResult, Logger: m.log,
		Load: func(ctx context.Context, id workload.CopyID, dir string) error {
			return m.copies.ImportBackupDump(ctx, id, dir)
		},
	})
}

// reportRestoreResult sends the leader the result of verifying a backup or of loading a dump.
func (m *meshMember) reportRestoreResult(ctx context.Context, id uint64, result state.ProofResult) error {
	return m.connections.Client(m.self.Addr()).Post(ctx, "/v1/one-off-ends", nil, state.EndOneOff{ID: id, Host: m.self.Name, Result: &result}, nil)
}

// backupRepository returns the restic repository of a backup target, once this host has the target's secrets. It serves the
// work for one app. The errors of that work reach operators who may see only that app, so they do not name the location.
func (m *meshMember) backupRepository(ctx context.Context, target state.TargetOrder) (restic.Repository, error) {
	ctx, cancel := context.WithTimeout(ctx, secretTimeout)
	defer cancel()
	repo, err := backups.Repository(target, func(name string, version int) ([]byte, error) {
		for {
			changed := m.secrets.cache.Changed()
			if value, err := m.secrets.cache.Get(name, version); value != nil || err != nil {
				return value, err
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return nil, fmt.Errorf("no voter has sent secret %s to host %s", name, m.self.Name)
			}
		}
	}, m.store.path(dirRestic))
	repo.Alias = "backup target " + target.Spec.Name
	return repo, err
}
