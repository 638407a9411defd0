//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// MirrorConfig configures a Mirror.
type MirrorConfig struct {
	// Dir is a directory for this mirror alone. The tree is Dir/data.
	Dir string
	// Reserve is how many bytes of the disk must stay free. Default: 64 MiB.
	Reserve int64
	// Stall is how long a mirror update waits for data from the source host before it fails. Default: 2 minutes.
	Stall time.Duration
}

// MirrorState describes a complete snapshot of the source host's directory tree at one instant, also called a whole state.
type MirrorState struct {
	Taken    time.Time     // time of the snapshot, by the source host's clock; it includes all earlier writes
	Serial   uint64        // Capture.Serial that the source host sent with the snapshot
	Bytes    int64         // disk space that the files use on the source host
	Pause    time.Duration // how long the writers were paused for the snapshot; 0 if they were not
	Received int64         // bytes of file content transferred to reach this snapshot
	Owner    Owner         // local owner of the files that belong to the top directory's owner at the source
	Label    string        // source host's name for the snapshot: Capture.Label, or the result of Relabel
	Emptied  string        // space-separated volumes that are empty at the source but keep their files here
}

// RoundConfig configures one round, which is one update of a Mirror from the source host (the copy's home).
type RoundConfig struct {
	// Client sends the requests to URL, where the source host serves them with Sender.Serve.
	Client *http.Client
	URL    string
	// Header is added to the requests of the round. It may be nil.
	Header http.Header
	// Owner is the local owner of the files that belong to the top directory's owner on the source host; nil means the user
	// of this process. If it changes, the round compares all files.
	Owner *Owner
	// Volumes lists the directories of the copy's volumes, relative to the tree. A volume that is emptied on the source host
	// keeps its files in the mirror. If all volumes are empty there, the round fails with an EmptiedError.
	Volumes []string
	// Accept decides whether a round may replace the complete snapshot that the mirror holds; it is not called if there is
	// none. It gets that snapshot's state, and the label with which the sending host names the state of its own tree
	// (Capture.Label). An error refuses the round before it changes anything. Accept may be nil.
	Accept func(held MirrorState, label string) error
	// Compare makes the round read all files on both hosts, instead of trusting the source host's index of the mirror (the
	// ledger).
	Compare bool
	// BeforeCommit is called when all changes have been received, while the mirror still has its earlier state. An error
	// discards the changes. It may be nil.
	BeforeCommit func(context.Context) error
}

// ErrNoState means that a mirror holds no complete snapshot of the source directory yet.
var ErrNoState = errors.New("the mirror has no whole state yet")

// Mirror holds a replica of another host's directory tree. Each round takes it from one complete snapshot (a whole state) to
// the next. Any goroutine may call its methods.
type Mirror struct {
	cfg      MirrorConfig
	state    atomic.Pointer[savedState] // the latest complete snapshot; nil if there is none
	progress byteProgress
	lifetime context.Context //nolint:containedctx // Close ends it
	cancel   context.CancelCauseFunc
	stepHook func(name string) error // lets tests interrupt each step of committing or applying a journal

	roundLock ctxLock // held during a round or an audit; guards the field damaged
	damaged   bool    // an audit has found a difference, and no round has compared all files since

	diskLock           ctxLock     // held to change the saved state or a complete tree; guards the four fields below
	queuedJournals     []uint64    // the committed journals that are not applied yet
	freshJournal       uint64      // number of the journal that this process has just written and not begun to apply
	stateFileUncertain bool        // the state on the disk may differ from the one in memory
	treeState          MirrorState // the snapshot that readers see while Mirror.Rest keeps the tree unchanged

	mu sync.Mutex
	// callers of Rest that have not released the tree
	readers  int
	released chan struct{} // closed when readers falls to zero
}

// ctxLock is a mutex whose waiters can be cancelled through a context.
type ctxLock chan struct{}

func (t ctxLock) lock(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		if ctx.Err() == nil {
			return nil
		}
		t.unlock()
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

func (t ctxLock) unlock() { <-t }

// OpenMirror opens the mirror in cfg.Dir, and makes that directory if necessary. It reads only the saved state. A journal
// that was not fully applied is finished by the next call of Round or Rest.
func OpenMirror(cfg MirrorConfig) (*Mirror, error) {
	if cfg.Dir == "" {
		return nil, errors.New("configure mirror: Dir is missing")
	}
	if cfg.Reserve == 0 {
		cfg.Reserve = 64 << 20
	}
	if cfg.Stall == 0 {
		cfg.Stall = 2 * time.Minute
	}
	m := &Mirror{cfg: cfg, roundLock: make(ctxLock, 1), diskLock: make(ctxLock, 1), stepHook: func(string) error { return nil }}
	if err := m.loadState(); err != nil {
		return nil, fmt.Errorf("open mirror: %w", err)
	}
	m.lifetime, m.cancel = context.WithCancelCause(context.Background())
	return m, nil
}

// Close cancels a running round or the applying of a journal, and waits for its end. The tree does not change afterwards.
func (m *Mirror) Close() error {
	m.cancel(errClosed)
	for _, t := range []ctxLock{m.roundLock, m.diskLock} {
		t <- struct{}{}
		t.unlock()
	}
	return nil
}

// contextUntilClosed returns a context that is also cancelled when the Mirror is closed.
func (m *Mirror) contextUntilClosed(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	if m.lifetime.Err() != nil {
		cancel(errClosed)
	}
	stop := context.AfterFunc(m.lifetime, func() { cancel(errClosed) })
	return ctx, func() { stop(); cancel(nil) }
}

func (m *Mirror) treeDir() string { return filepath.Join(m.cfg.Dir, Data) }

// State describes the mirror's latest complete, durable snapshot, and reports whether there is one. It does not block.
func (m *Mirror) State() (MirrorState, bool) {
	if s := m.state.Load(); s != nil {
		return s.toMirrorState(), true
	}
	return MirrorState{}, false
}

// Progress returns how many bytes the running or the last round has examined, and the total size of the tree.
func (m *Mirror) Progress() (done, total int64) {
	return m.progress.done.Load(), m.progress.total.Load()
}

// Rest brings the tree to the latest complete snapshot, flushes it, and keeps it unchanged for reading until release is
// called. Rounds continue meanwhile and queue their changes in journals. If another caller is already reading, the tree
// stays at its present snapshot, which st describes. Without a complete snapshot Rest returns ErrNoState.
func (m *Mirror) Rest(ctx context.Context) (tree string, st MirrorState, release func(), err error) {
	ctx, stop := m.contextUntilClosed(ctx)
	defer stop()
	if err := m.diskLock.lock(ctx); err != nil {
		return "", st, nil, err
	}
	defer m.diskLock.unlock()

	if err := m.applyQueuedJournals(ctx); err != nil {
		return "", st, nil, err
	}
	st, ok := m.State()
	if !ok {
		return "", st, nil, ErrNoState
	}
	if len(m.queuedJournals) == 0 {
		m.treeState = st
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.readers++; m.readers == 1 {
		m.released = make(chan struct{})
	}
	return m.treeDir(), m.treeState, sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.readers--; m.readers == 0 {
			close(m.released)
			m.released = nil
		}
	}), nil
}

// Surrender hands the mirror's files over to the caller. If the mirror has a complete snapshot, it brings the tree to that
// snapshot and calls the take function, which moves the tree away. The next round starts from nothing. Surrender fails while
// a caller of Rest is reading the tree.
func (m *Mirror) Surrender(ctx context.Context, take func(tree string, st MirrorState) error) error {
	for _, t := range []ctxLock{m.roundLock, m.diskLock} {
		if err := t.lock(ctx); err != nil {
			return err
		}
		defer t.unlock()
	}

	if m.readersDone() != nil {
		return ErrBusy
	}
	if err := m.applyQueuedJournals(ctx); err != nil {
		return err
	}
	if st, whole := m.State(); whole {
		if err := take(m.treeDir(), st); err != nil {
			return err
		}
	}
	return m.dropState()
}

// readersDone returns a channel that is closed when all callers of Rest have released the tree, or nil if there are none.
func (m *Mirror) readersDone() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.released
}

// Round updates the mirror to the present state of the source directory. After an error the mirror has its earlier snapshot,
// or the new one if only applying the changes failed; State says which. Rounds run one at a time.
//
// If the source host does not know the mirror's state, this host sends it a listing of the mirror's files. That needs all
// queued journals to be applied, so such a round may wait until the callers of Rest release the tree.
func (m *Mirror) Round(ctx context.Context, cfg RoundConfig) (MirrorState, error) {
	if cfg.Client == nil || cfg.URL == "" {
		return MirrorState{}, errors.New("configure mirror: Client or URL is missing")
	}

	ctx, stop := m.contextUntilClosed(ctx)
	defer stop()
	if err := m.roundLock.lock(ctx); err != nil {
		return MirrorState{}, err
	}
	defer m.roundLock.unlock()

	owner := Owner{os.Getuid(), os.Getgid()}
	if cfg.Owner != nil && os.Geteuid() == 0 {
		owner = *cfg.Owner
	}

	st, err := m.runRound(ctx, cfg, owner, cfg.Compare || m.damaged)
	if errors.Is(err, errUnknownToken) {
		st, err = m.runRound(ctx, cfg, owner, true)
	}
	m.damaged = m.damaged && err != nil
	return st, err
}

func (m *Mirror) runRound(ctx context.Context, cfg RoundConfig, owner Owner, list bool) (MirrorState, error) {
	in := &mirrorRoundReceiver{Mirror: m, next: savedState{Owner: owner}, sendListing: list}
	defer in.close()
	if err := in.begin(ctx); err != nil {
		return MirrorState{}, err
	}

	if err := in.receive(ctx, cfg); err != nil {
		return MirrorState{}, err
	}
	if cfg.BeforeCommit != nil {
		if err := cfg.BeforeCommit(ctx); err != nil {
			return MirrorState{}, err
		}
	}
	if err := in.commit(ctx); err != nil {
		return MirrorState{}, err
	}

	m.progress.total.Store(in.next.Outcome.Bytes)
	m.progress.done.Store(in.next.Outcome.Bytes)
	return in.next.toMirrorState(), nil
}

// wrapDiskError adds the operation and the mirror's directory to an error of this host's disk. It returns nil for nil.
func (m *Mirror) wrapDiskError(op string, err error) error {
	if err == nil {
		return nil
	}
	return (&destinationTree{dir: m.cfg.Dir}).wrapDiskError(op, err)
}
