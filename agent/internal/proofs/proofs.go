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

// reportRetry is the wait before a request to the leader is repeated.
const reportRetry = 3 * time.Second

// Config configures a RestoreTester. Every field is required.
type Config struct {
	Mesh, MeshID string
	// AppDirs contain the directories of copies, as <app>/<n>. CopyDir returns the directory of one copy.
	AppDirs []string
	CopyDir func(workload.CopyID) string
	// ImageDir is where the RestoreTester builds a root file system from this host's directories, to test an app that has no image.
	// The RestoreTester owns the directory and creates it when needed.
	ImageDir string

	Repository func(context.Context, topology.TargetOrder) (restic.Repository, error)
	HostPath   func(intent.Mount) (b workload.Bind, ok bool, err error)
	// Hidden lists the subdirectories of dir that must be masked when dir is mounted into a container. Symbolic links in dir
	// must already be resolved.
	Hidden         func(dir string) ([]string, error)
	RunScratch     func(context.Context, copies.RestoreTest) error
	AwaitNoScratch func(context.Context, workload.CopyID) error
	// LastBackup asks the leader for the state of a copy's backups.
	LastBackup func(context.Context, topology.CopyKey) (topology.BackupStatus, error)
	// Report sends the result of a restore test to the leader.
	Report func(ctx context.Context, id uint64, result topology.ProofResult) error
	Logger *slog.Logger
}

// RestoreTester tests that backups can be restored. It runs the tests that the leader assigns to this host, one at a time.
type RestoreTester struct {
	cfg  Config
	wake chan struct{} // cap 1: the assignments have changed

	mu       sync.Mutex
	assigned topology.HostAssignments
	running  uint64 // ID of the most recently started restore test
	cancel   context.CancelFunc
}

// New returns a RestoreTester. It does nothing before Run.
func New(cfg Config) *RestoreTester {
	return &RestoreTester{cfg: cfg, wake: make(chan struct{}, 1), cancel: func() {}}
}

// SetAssignments replaces this host's assignments. It cancels the restore test in progress if the new assignments no longer list it.
func (t *RestoreTester) SetAssignments(assigned topology.HostAssignments) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.assigned = assigned; !slices.ContainsFunc(assigned.Proofs, func(o topology.ProofOrder) bool { return o.ID == t.running }) {
		t.cancel()
	}
	wakeup.Send(t.wake)
}

// Run runs the assigned restore tests until ctx ends. An interrupted test starts over when the agent next runs.
func (t *RestoreTester) Run(ctx context.Context) error {
	t.removeScratchFiles()
	for ctx.Err() == nil {
		if proofCtx, s, found := t.beginNextTest(ctx); found {
			t.runTestAndReport(proofCtx, s)
			continue
		}
		select {
		case <-ctx.Done():
		case <-t.wake:
		}
	}
	return nil
}

// beginNextTest marks the first assigned restore test as running, or returns false if there is none. The returned context is
// cancelled when the leader withdraws that test.
func (t *RestoreTester) beginNextTest(ctx context.Context) (testCtx context.Context, assigned topology.HostAssignments, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.assigned.Proofs) == 0 {
		return nil, assigned, false
	}
	testCtx, t.cancel = context.WithCancel(ctx)
	t.running = t.assigned.Proofs[0].ID
	return testCtx, t.assigned, true
}

// runTestAndReport runs the first assigned restore test and reports the result to the leader. It repeats the report until ctx
// ends, which happens when the leader withdraws the test.
func (t *RestoreTester) runTestAndReport(ctx context.Context, assigned topology.HostAssignments) {
	test := assigned.Proofs[0]
	result, err := t.runRestoreTest(ctx, assigned, test)
	if t.removeScratchFiles(); err != nil {
		result.Why = err.Error()
	}

	for ctx.Err() == nil {
		if err := t.cfg.Report(ctx, test.ID, result); err != nil {
			t.cfg.Logger.Debug("report the proof of a backup", "error", err)
		}
		sleep.For(ctx, reportRetry)
	}
}

// removeScratchFiles deletes all files that restore tests have left on this host. They need not be retained, because they
// came from a backup.
func (t *RestoreTester) removeScratchFiles() {
	err := transfer.Remove(t.cfg.ImageDir)
	for _, apps := range t.cfg.AppDirs {
		dirs, _ := filepath.Glob(filepath.Join(apps, "*", "[0-9]*")) // the pattern is valid
		for _, dir := range dirs {
			if n, _ := strconv.Atoi(filepath.Base(dir)); (workload.CopyID{N: n}).IsRestoreTest() {
				err = errors.Join(err, transfer.Remove(dir))
			}
		}
	}
	if err != nil {
		t.cfg.Logger.Warn("remove the files of a scratch copy", "error", err)
	}
}
