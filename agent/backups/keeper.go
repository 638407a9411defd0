package backups

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// These bound the memory that restic takes on the leader.
const (
	listsAtOnce  = 3
	checksAtOnce = 2
)

// Config configures a Keeper. Every field is required.
type Config struct {
	Raft *mesh.RaftSlot
	// Secret decrypts a value of a secret.
	Secret func(ctx context.Context, state *topology.State, name string, version int) ([]byte, error)
	// Snapshot returns the mesh's snapshot with its keys.
	Snapshot  func(context.Context) (topology.Backup, error)
	Artifacts *artifact.Store
	Packages  *packages.Keeper

	CacheDir string
	// StagingDir holds a backup of the mesh while restic reads it. It is outside of CacheDir, which restic skips.
	StagingDir string
	Logger     *slog.Logger
}

// Keeper uses the backup targets at the leader. Its methods are safe for concurrent use.
type Keeper struct {
	cfg    Config
	lists  chan struct{} // one for each list that is being read
	checks chan struct{} // one for each check that runs; no backup waits for it

	mu       sync.Mutex
	workers  map[string]*worker // by target; only while this host leads
	requests map[string]request // by target, until the check begins
	saves    map[string]bool    // likewise for a backup of the mesh
}

// New returns a Keeper that does no chore before Lead. It removes the keys that a crash has left in StagingDir.
func New(cfg Config) *Keeper {
	if err := os.RemoveAll(cfg.StagingDir); err != nil {
		cfg.Logger.Warn("remove an unfinished backup of the mesh", "error", err)
	}
	return &Keeper{
		cfg: cfg, lists: make(chan struct{}, listsAtOnce), checks: make(chan struct{}, checksAtOnce),
		workers: map[string]*worker{}, requests: map[string]request{}, saves: map[string]bool{},
	}
}

// open returns the repository of t, with the credentials that it has in state.
func (k *Keeper) open(ctx context.Context, state *topology.State, t topology.BackupTarget) (restic.Repository, error) {
	o, _ := topology.TargetOrderOf(state, t.Spec.Name)
	if o.Spec.Repository != t.Spec.Repository {
		return restic.Repository{}, fmt.Errorf("open backup target %s: it has changed meanwhile; try again", t.Spec.Name)
	}
	return Repository(o, func(name string, version int) ([]byte, error) { return k.cfg.Secret(ctx, state, name, version) }, k.cfg.CacheDir)
}
