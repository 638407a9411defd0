//go:build linux

// Package proofs tests that backups can be restored. The leader assigns these restore tests, also called proofs, to hosts. A
// test restores the latest backup into a temporary directory and starts an isolated, throwaway copy of the app on it, the
// scratch copy. Afterwards it deletes the files.
package proofs

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/restic"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// reportRetry is the wait before a result is reported to the leader again.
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

	Repository func(context.Context, topology.TargetOrder) (restic.Repository, error)
	HostPath   func(intent.Mount) (b workload.Bind, ok bool, err error)
	// Hidden lists the subdirectories of dir that must be masked when dir is mounted into a container. Symbolic links in dir
	// must already be resolved.
	Hidden         func(dir string) ([]string, error)
	RunScratch     func(context.Context, copies.Scratch) error
	AwaitNoScratch func(context.Context, workload.CopyID) error
	// Report sends the result of a restore test to the leader.
	Report func(ctx context.Context, id uint64, result topology.ProofResult) error
	Logger *slog.Logger
}

// Prover tests that backups can be restored. It runs the tests that the leader assigns to this host, one at a time.
type Prover struct {
	cfg  Config
	wake chan struct{} // cap 1: the assignments have changed

	mu       sync.Mutex
	assigned topology.HostAssignments
	running  uint64 // ID of the most recently started restore test
	cancel   context.CancelFunc
}

// New returns a Prover. It does nothing before Run.
func New(cfg Config) *Prover {
	return &Prover{cfg: cfg, wake: make(chan struct{}, 1), cancel: func() {}}
}

// Set replaces this host's assignments. It cancels the restore test in progress if the new assignments no longer list it.
func (p *Prover) Set(s topology.HostAssignments) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.assigned = s; !slices.ContainsFunc(s.Proofs, func(o topology.ProofOrder) bool { return o.ID == p.running }) {
		p.cancel()
	}
	wakeup.Send(p.wake)
}

// Run runs the assigned restore tests until ctx ends. An interrupted test starts over when the agent next runs.
func (p *Prover) Run(ctx context.Context) error {
	p.removeScratchFiles()
	for ctx.Err() == nil {
		if proofCtx, s, found := p.nextProof(ctx); found {
			p.proveAndReport(proofCtx, s)
			continue
		}
		select {
		case <-ctx.Done():
		case <-p.wake:
		}
	}
	return nil
}

// nextProof marks the first assigned restore test as running, or returns false if there is none. The returned context is
// cancelled when the leader withdraws that test.
func (p *Prover) nextProof(ctx context.Context) (proofCtx context.Context, s topology.HostAssignments, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.assigned.Proofs) == 0 {
		return nil, s, false
	}
	proofCtx, p.cancel = context.WithCancel(ctx)
	p.running = p.assigned.Proofs[0].ID
	return proofCtx, p.assigned, true
}

// proveAndReport runs the first assigned restore test and reports the result to the leader. It repeats the report until ctx
// ends, which happens when the leader withdraws the test.
func (p *Prover) proveAndReport(ctx context.Context, s topology.HostAssignments) {
	o := s.Proofs[0]
	result, err := p.prove(ctx, s, o)
	if p.removeScratchFiles(); err != nil {
		result.Why = err.Error()
	}

	for ctx.Err() == nil {
		if err := p.cfg.Report(ctx, o.ID, result); err != nil {
			p.cfg.Logger.Debug("report the proof of a backup", "error", err)
		}
		sleep.For(ctx, reportRetry)
	}
}

// removeScratchFiles deletes all files that restore tests have left on this host. They need not be retained, because they
// came from a backup.
func (p *Prover) removeScratchFiles() {
	err := transfer.Remove(p.cfg.ImageDir)
	for _, apps := range p.cfg.AppDirs {
		dirs, _ := filepath.Glob(filepath.Join(apps, "*", "[0-9]*")) // the pattern is valid
		for _, dir := range dirs {
			if n, _ := strconv.Atoi(filepath.Base(dir)); (workload.CopyID{N: n}).IsScratch() {
				err = errors.Join(err, transfer.Remove(dir))
			}
		}
	}
	if err != nil {
		p.cfg.Logger.Warn("remove the files of a scratch copy", "error", err)
	}
}
