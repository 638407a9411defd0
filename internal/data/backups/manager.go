package backups

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// The numbers of concurrent restic runs of each kind. They bound the memory that restic takes on the leader.
const (
	maxConcurrentLists  = 3
	maxConcurrentChecks = 2
	maxConcurrentReads  = 2
)

// Config configures a Manager. Every field is required.
type Config struct {
	Raft *mesh.LocalRaftServer
	// Observe returns the reports of the hosts.
	Observe func(*state.State) state.Observations
	// Secret decrypts a value of a secret.
	Secret func(ctx context.Context, state *state.State, name string, version int) ([]byte, error)
	// Snapshot returns the mesh's snapshot with its keys.
	Snapshot  func(context.Context) (state.Backup, error)
	Artifacts *artifact.Store
	Packages  *packages.Manager

	CacheDir string
	// StagingDir holds a backup of the mesh while restic reads it. It must be outside of CacheDir, because restic skips its
	// cache.
	StagingDir string
	Logger     *slog.Logger
}

// Manager maintains the backup repositories while this host is the leader: it checks them, prunes old backups, and backs up
// the mesh's state. It also lists and reads backups. Its methods are safe for concurrent use.
type Manager struct {
	cfg    Config
	lists  chan struct{} // semaphore that limits concurrent listings of repositories
	reads  readSlots
	checks chan struct{} // semaphore that limits concurrent checks; backups do not wait for it

	mu           sync.Mutex
	workers      map[string]*targetWorker      // the worker of each backup target; empty unless this host is the leader
	requests     map[string]maintenanceRequest // requested checks that have not begun yet, by target name
	meshRequests map[string]bool               // targets with a requested backup of the mesh that has not begun yet
}

// New returns a Manager. Background work starts only when Manager.RunWhileLeader is called. New deletes the staging directory, where a
// crash may have left the mesh's keys.
func New(cfg Config) *Manager {
	if err := os.RemoveAll(cfg.StagingDir); err != nil {
		cfg.Logger.Warn("remove an unfinished backup of the mesh", "error", err)
	}
	return &Manager{
		cfg: cfg, lists: make(chan struct{}, maxConcurrentLists), checks: make(chan struct{}, maxConcurrentChecks), reads: newReadSlots(maxConcurrentReads),
		workers: map[string]*targetWorker{}, requests: map[string]maintenanceRequest{}, meshRequests: map[string]bool{},
	}
}

// openRepository returns the repository of t, with the credentials that it has in state.
func (mgr *Manager) openRepository(ctx context.Context, st *state.State, t state.BackupTarget) (restic.Repository, error) {
	o, _ := state.BackupTargetSettings(st, t.Spec.Name)
	if o.Spec.Repository != t.Spec.Repository {
		return restic.Repository{}, fmt.Errorf("open backup target %s: it has changed meanwhile; try again", t.Spec.Name)
	}
	return Repository(o, func(name string, version int) ([]byte, error) { return mgr.cfg.Secret(ctx, st, name, version) }, mgr.cfg.CacheDir)
}

// RepositoriesOfVoter returns the repositories of all backup targets whose secrets this host can decrypt. It returns none
// unless this host has the mesh's state.
func (mgr *Manager) RepositoriesOfVoter(ctx context.Context) (list []restic.Repository) {
	node := mgr.cfg.Raft.Node()
	if node == nil {
		return nil
	}
	state := node.State()
	for _, t := range state.BackupTargets() {
		if repo, err := mgr.openRepository(ctx, state, t); err == nil {
			list = append(list, repo)
		}
	}
	return list
}
