package agent

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// secretTimeout is how long a backup waits for the voters to send the secrets of its target.
const secretTimeout = 30 * time.Second

// lastBackupOf returns the state of a copy's backups, as the leader knows it.
func (m *meshMember) lastBackupOf(ctx context.Context, key topology.CopyKey) (topology.BackupStatus, error) {
	var app topology.AppStatus
	err := m.connections.Client(m.self.Addr()).Get(ctx, "/v1/status", url.Values{"app": {key.App}}, &app)
	if b := troubles.DataOf(app, key.String()).Backup; b != nil {
		return *b, err
	}
	return topology.BackupStatus{}, err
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

// removeLocksOfKilledRestics frees the backup repositories from the locks that this host's restic processes have left
// when they were killed, as with an earlier agent. Such a lock blocks other hosts, and only this host knows that its owner
// is gone. The first rounds follow each other closely, because a new agent has to wait for the secrets of a target.
func (m *meshMember) removeLocksOfKilledRestics(ctx context.Context) error {
	for round := 0; sleep.For(ctx, doubling.Nth(round, time.Second, time.Minute)); round++ {
		if !restic.HasKilledRuns(m.store.path(dirRestic)) {
			continue
		}

		repositories := m.data.backups.RepositoriesOfVoter(ctx)
		for _, target := range m.assignments.Current().Targets {
			if repo, err := m.backupRepository(ctx, target); err == nil { // otherwise the next round tries again
				repositories = append(repositories, repo)
			}
		}
		for _, repo := range repositories {
			if err := repo.RemoveLocksOfKilledRuns(ctx); err != nil && ctx.Err() == nil {
				m.log.Warn("remove the lock of a killed restic", "error", err)
			}
		}
	}
	return nil
}

// resticEvery is how long the result of checking for restic is cached.
const resticEvery = 30 * time.Second

// resticProbe checks whether restic is installed, and caches the result. The zero value is ready to use. It is not safe for
// concurrent use.
type resticProbe struct {
	found     bool
	checkedAt time.Time
}

func (p *resticProbe) isInstalled(now time.Time) bool {
	if p.checkedAt.IsZero() || now.Sub(p.checkedAt) >= resticEvery {
		p.found, p.checkedAt = restic.Installed(), now
	}
	return p.found
}

// watchResticVersion shows a host warning while this host needs restic and the installed version is too old. It asks for the
// version again only when the executable has changed.
func (m *meshMember) watchResticVersion(ctx context.Context) error {
	var asked os.FileInfo
	var version restic.Version
	for sleep.For(ctx, sleep.UntilNextTick(resticEvery)) {
		var file os.FileInfo
		if node := m.raft.Node(); len(m.assignments.Current().Targets) > 0 || node != nil && len(node.State().BackupTargets()) > 0 {
			path, _ := exec.LookPath("restic") // a missing restic is reported elsewhere: by ganglion apply and by each backup
			file, _ = os.Stat(path)
		}
		if file == nil {
			version = restic.Version{}
		} else if !os.SameFile(file, asked) || !file.ModTime().Equal(asked.ModTime()) {
			version = restic.InstalledVersion(ctx)
		}
		note := ""
		if asked = file; version.Old() {
			note = fmt.Sprintf("its restic %v is too old for backups; %s", version, restic.RemedyOld)
		}
		m.warnings.Set(troubles.HostFault, "restic", note)
	}
	return nil
}
