//go:build linux

// Package proofs tests that backups can be restored. The leader assigns these proofs to hosts. A
// proof restores the latest backup into a temporary directory and starts an isolated, throwaway copy of the app on it, the
// scratch copy. Afterwards it deletes the files.
package proofs

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// reportRetry is the wait before a request to the leader is repeated.
const reportRetry = 3 * time.Second

// Config configures a Prover. Every field is required.
type Config struct {
	Mesh, MeshID string
	// AppDirs contain the directories of copies, as <app>/<n>. CopyDir returns the directory of one copy.
	AppDirs []string
	CopyDir func(workload.CopyID) string
	// ImageDir is where the Prover builds a root file system from this host's directories, to test an app that has no image.
	// The Prover owns the directory and creates it when needed.
	ImageDir string

	Repository func(context.Context, state.TargetOrder) (restic.Repository, error)
	HostPath   func(intent.Mount) (b workload.Bind, ok bool, err error)
	// Hidden lists the subdirectories of dir that must be masked when dir is mounted into a container. Symbolic links in dir
	// must already be resolved.
	Hidden         func(dir string) ([]string, error)
	RunScratch     func(context.Context, copies.RestoreTest) error
	AwaitNoScratch func(context.Context, workload.CopyID) error
	// LastBackup asks the leader for the state of a copy's backups.
	LastBackup func(context.Context, topology.CopyKey) (topology.BackupStatus, error)
	// Report sends the result of a proof to the leader.
	Report func(ctx context.Context, id uint64, result state.ProofResult) error
	Logger *slog.Logger
}

// Prover proves that backups can be restored. It runs the proofs that the leader assigns to this host, one at a time.
type Prover struct {
	cfg  Config
	wake chan struct{} // cap 1: the assignments have changed

	mu       sync.Mutex
	assigned state.HostAssignments
	running  uint64 // ID of the most recently started proof
	cancel   context.CancelFunc
}

// New returns a Prover. It does nothing before Run.
func New(cfg Config) *Prover {
	return &Prover{cfg: cfg, wake: make(chan struct{}, 1), cancel: func() {}}
}

// SetAssignments replaces this host's assignments. It cancels the proof in progress if the new assignments no longer list it.
func (t *Prover) SetAssignments(assigned state.HostAssignments) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.assigned = assigned; !slices.ContainsFunc(assigned.Proofs, func(o state.ProofOrder) bool { return o.ID == t.running }) {
		t.cancel()
	}
	wakeup.Send(t.wake)
}

// Run runs the assigned proofs until ctx ends. An interrupted proof starts over when the agent next runs.
func (t *Prover) Run(ctx context.Context) error {
	t.removeScratchFiles()
	for ctx.Err() == nil {
		if proofCtx, s, found := t.beginNextProof(ctx); found {
			t.runProofAndReport(proofCtx, s)
			continue
		}
		select {
		case <-ctx.Done():
		case <-t.wake:
		}
	}
	return nil
}

// beginNextProof marks the first assigned proof as running, or returns false if there is none. The returned context is
// cancelled when the leader withdraws that test.
func (t *Prover) beginNextProof(ctx context.Context) (proofCtx context.Context, assigned state.HostAssignments, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.assigned.Proofs) == 0 {
		return nil, assigned, false
	}
	proofCtx, t.cancel = context.WithCancel(ctx)
	t.running = t.assigned.Proofs[0].ID
	return proofCtx, t.assigned, true
}

// runProofAndReport runs the first assigned proof and reports the result to the leader. It repeats the report until ctx
// ends, which happens when the leader withdraws the proof.
func (t *Prover) runProofAndReport(ctx context.Context, assigned state.HostAssignments) {
	order := assigned.Proofs[0]
	result, err := t.runProof(ctx, assigned, order)
	if t.removeScratchFiles(); err != nil {
		result.Why = err.Error()
	}

	for ctx.Err() == nil {
		if err := t.cfg.Report(ctx, order.ID, result); err != nil {
			t.cfg.Logger.Debug("report the proof of a backup", "error", err)
		}
		sleep.For(ctx, reportRetry)
	}
}

// removeScratchFiles deletes all files that proofs have left on this host. They need not be kept, because they
// came from a backup.
func (t *Prover) removeScratchFiles() {
	err := transfer.Remove(t.cfg.ImageDir)
	for _, apps := range t.cfg.AppDirs {
		dirs, _ := fs.Glob(os.DirFS(apps), "*/[0-9]*") // the pattern is valid
		for _, dir := range dirs {
			if id, notACopy := workload.ParseCopyID(dir); notACopy == nil && id.IsRestoreTest() {
				err = errors.Join(err, transfer.Remove(filepath.Join(apps, dir)))
			}
		}
	}
	if err != nil {
		t.cfg.Logger.Warn("remove the files of a scratch copy", "error", err)
	}
}
