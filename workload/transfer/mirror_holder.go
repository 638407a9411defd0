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
	// Stall is how long a round waits for data from the home before it fails. Default: 2 minutes.
	Stall time.Duration
}

// MirrorState describes a whole state, which is a complete snapshot of the home's tree at one instant.
type MirrorState struct {
	Taken    time.Time     // by the home's clock; the state includes all earlier writes
	Serial   uint64        // Capture.Serial of that round
	Bytes    int64         // of the files on the home's disk
	Pause    time.Duration // of the writers in that round; 0: there was none
	Received int64         // bytes of file content in that round
	Owner    Owner         // local owner of the files that belong to the top directory's owner at the home
	Label    string        // Capture.Label, or the result of Capture.Relabel
	Emptied  string        // space-separated volumes that are empty at the home and have kept their files here
}

// RoundConfig configures one round, which is one update of a Mirror from its home.
type RoundConfig struct {
	// Client posts to URL, which leads to Sender.Serve.
	Client *http.Client
	URL    string
	// Header is added to the requests of the round. It may be nil.
	Header http.Header
	// Owner is as in Config. If it changes, the round compares all files.
	Owner *Owner
	// Volumes are directories, relative to the tree. A volume that is emptied at the home keeps its files in the mirror. If
	// all volumes are empty at the home, the round fails with an EmptiedError.
	Volumes []string
	// Accept decides whether a round may replace the complete snapshot that the mirror holds; it is not called if there is
	// none. It gets that snapshot's state, and the label with which the sending host names the state of its own tree
	// (Capture.Label). An error refuses the round before it changes anything. Accept may be nil.
	Accept func(held MirrorState, label string) error
	// Compare makes the round read all files on both hosts instead of trusting the home's ledger.
	Compare bool
	// BeforeCommit runs when the round has arrived, and the mirror still has its earlier state. An error
	// drops the round. It may be nil.
	BeforeCommit func(context.Context) error
}

// ErrNoState means that a mirror holds no complete snapshot of its home yet.
var ErrNoState = errors.New("the mirror has no whole state yet")

// Mirror holds a replica of another host's directory tree. Each round takes it from one complete snapshot (a whole state) to
// the next. Any goroutine may call its methods.
type Mirror struct {
	cfg      MirrorConfig
	state    atomic.Pointer[savedState] // the last whole state; nil: none
	progress byteProgress
	lifetime context.Context //nolint:containedctx // Close ends it
	cancel   context.CancelCauseFunc
	stepHook func(name string) error // lets tests interrupt a commit or an apply

	roundLock ctxLock // held during a round; it guards the next field
	damaged   bool    // an audit has found a difference, and no round has compared all files since

	diskLock           ctxLock     // held to change the state, or a tree that has one; it guards the next fields
	queuedJournals     []uint64    // the committed journals that are not applied yet
	freshJournal       uint64      // the journal that this process has written and not begun to apply
	stateFileUncertain bool        // the state on the disk may differ from the one in memory
	treeState          MirrorState // the state that the tree shows while Rest keeps it unchanged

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

// OpenMirror opens the mirror in cfg.Dir, and makes that directory if necessary. It reads only the
// state; Round and Rest finish an interrupted apply.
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

// Close ends a running round or apply, and waits for it. The tree does not change afterwards.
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

// State returns the last whole, durable state, and reports whether there is one. It does not block.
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

// Rest brings the tree to the last whole state, flushes it, and keeps it unchanged for reading until release is called.
// Rounds continue meanwhile and queue their journals. If another caller already keeps the tree unchanged, the tree stays at
// its present state, which st describes. Without a whole state Rest returns ErrNoState.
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

// Surrender hands the tree over: if the mirror has a whole state, it brings the tree to that state and calls take, which
// moves the tree away. The next round starts from nothing. Surrender fails while a caller of Rest holds the tree.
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

// Round brings the mirror to the present state of the home. After an error the mirror has its earlier whole state, or the
// new one if only applying the changes failed: see State. Rounds run one at a time.
//
// If the home does not know the mirror's state, the holder sends a listing of its tree. While Rest holds the tree and
// journals are queued, such a round waits for the release.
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

// wrapDiskError adds the operation and the mirror's directory to an error of the holder's disk. It returns nil for nil.
func (m *Mirror) wrapDiskError(op string, err error) error {
	if err == nil {
		return nil
	}
	return (&destinationTree{dir: m.cfg.Dir}).wrapDiskError(op, err)
}
