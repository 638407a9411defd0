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

// MirrorState describes a complete snapshot of the home's directory tree at one instant, also called a whole state.
type MirrorState struct {
	Taken    time.Time     // time of the snapshot, by the home's clock; it includes all earlier writes
	Serial   uint64        // sequence number that the home assigned to the snapshot
	Bytes    int64         // disk space that the files use on the home
	Pause    time.Duration // how long the writers were paused for the snapshot; 0 if they were not
	Received int64         // bytes of file content transferred to reach this snapshot
	Owner    Owner         // local user and group that stand in for the owner of the source directory
	Label    string        // opaque name that the home gave to the snapshot
	Emptied  string        // space-separated volumes that are empty at the source but keep their files here
}

// UpdateConfig configures one round of a Mirror from the home, which has the copy's data.
type UpdateConfig struct {
	// Client sends the requests to URL, where the home serves them with Sender.Serve.
	Client *http.Client
	URL    string
	// Header holds extra HTTP headers for the requests to the home. It may be nil.
	Header http.Header
	// Owner is the app's user and group on this host, which may differ from those on the home. It is applied to all
	// files that have the same owner as the source's top directory. Nil means the user of this process. Changing it forces a
	// full comparison.
	Owner *Owner
	// Volumes lists the copy's volume directories, relative to the mirrored directory. As a protection against data loss, a
	// volume whose directory is missing on the home, or was replaced by an empty one, keeps its files in the mirror. If all
	// of them are empty, the round fails with an EmptiedError.
	Volumes []string
	// Accept is an optional check before the mirror's existing snapshot is replaced. It gets that snapshot's state, and the
	// home's label for the new data. If it returns an error, the round is aborted with nothing changed. It is not
	// called if the mirror has no snapshot yet.
	Accept func(held MirrorState, label string) error
	// Compare forces the round to read all files on both hosts, instead of trusting the home's index of the mirror.
	Compare bool
	// BeforeCommit is called when all changes have been received, while the mirror still has its earlier state. An error
	// discards the changes. It may be nil.
	BeforeCommit func(context.Context) error
}

// ErrNoState means that a mirror holds no complete snapshot of the source directory yet.
var ErrNoState = errors.New("the mirror has no whole state yet")

// Mirror is a local replica of a directory tree on another host. Each round takes it atomically from one complete snapshot
// to the next. It is safe for concurrent use.
type Mirror struct {
	cfg      MirrorConfig
	state    atomic.Pointer[savedState] // the latest complete snapshot; nil if there is none
	progress byteProgress
	lifetime context.Context //nolint:containedctx // Close ends it
	cancel   context.CancelCauseFunc
	stepHook func(name string) error // lets tests interrupt each step of committing or applying a journal

	roundLock ctxLock // held during a round or a checksum audit; guards the field below
	damaged   bool    // a checksum mismatch was found, so the next round must compare all files

	// Held while the state file or the files of a committed snapshot are changed. It also guards the four fields below.
	diskLock           ctxLock
	queuedJournals     []uint64    // the committed journals that are not applied yet
	freshJournal       uint64      // number of the journal that this process has just written and not begun to apply
	stateFileUncertain bool        // the state on the disk may differ from the one in memory
	treeState          MirrorState // the snapshot that the files on disk show; it lags behind while they are being read

	mu sync.Mutex
	// number of readers, such as backups, for which the files must stay unchanged
	readers  int
	released chan struct{} // closed when readers falls to zero
}

// ctxLock is a mutex whose waiters can be cancelled through a context.
type ctxLock chan struct{}

func (l ctxLock) lock(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		if ctx.Err() == nil {
			return nil
		}
		l.unlock()
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

func (l ctxLock) unlock() { <-l }

// OpenMirror opens the mirror in cfg.Dir, and creates that directory if necessary. It reads only the saved state. If a crash
// interrupted a round, the round's journal is replayed later, when the mirror is next updated or read.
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

// Close cancels any round in progress, and waits for it to stop. The mirror's files do not change afterwards.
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

// Progress returns how many bytes the current or last round has examined, and the total size of the tree.
func (m *Mirror) Progress() (done, total int64) {
	return m.progress.done.Load(), m.progress.total.Load()
}

// LockForReading gives the caller a stable view of the mirror, for example for a backup. It returns the directory and the snapshot
// that it holds, flushed to disk. The files stay unchanged until the release function is called; rounds that arrive
// meanwhile are queued on disk. The snapshot is the latest one, unless another reader still holds an older one. It returns
// ErrNoState if there is no snapshot yet.
func (m *Mirror) LockForReading(ctx context.Context) (dir string, st MirrorState, release func(), err error) {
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

// MoveDataOut hands the mirror's files over to the caller, and resets the mirror. If there is a complete snapshot, it applies
// any queued rounds and then invokes the callback, which must move the directory away. It returns ErrBusy while the files
// are being read.
func (m *Mirror) MoveDataOut(ctx context.Context, moveDir func(tree string, st MirrorState) error) error {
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
		if err := moveDir(m.treeDir(), st); err != nil {
			return err
		}
	}
	return m.dropState()
}

// readersDone returns a channel that is closed when all readers of the mirror's files have finished. It returns nil if there
// are no readers.
func (m *Mirror) readersDone() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.released
}

// UpdateFromSource brings the mirror to the present state of the source directory. After an error the mirror has its earlier snapshot,
// or the new one if only applying the changes failed; State says which. Rounds run one at a time.
//
// If the home does not know what the mirror contains, this host first sends it a file listing. All queued rounds
// must be applied before that, so the call may have to wait for readers, such as a running backup.
func (m *Mirror) UpdateFromSource(ctx context.Context, cfg UpdateConfig) (MirrorState, error) {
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

	st, err := m.fetchAndCommitRound(ctx, cfg, owner, cfg.Compare || m.damaged)
	if errors.Is(err, errUnknownToken) {
		st, err = m.fetchAndCommitRound(ctx, cfg, owner, true)
	}
	m.damaged = m.damaged && err != nil
	return st, err
}

func (m *Mirror) fetchAndCommitRound(ctx context.Context, cfg UpdateConfig, fileOwner Owner, compareAllFiles bool) (MirrorState, error) {
	receiver := &roundReceiver{Mirror: m, next: savedState{Owner: fileOwner}, sendListing: compareAllFiles}
	defer receiver.close()
	if err := receiver.begin(ctx); err != nil {
		return MirrorState{}, err
	}

	if err := receiver.receive(ctx, cfg); err != nil {
		return MirrorState{}, err
	}
	if cfg.BeforeCommit != nil {
		if err := cfg.BeforeCommit(ctx); err != nil {
			return MirrorState{}, err
		}
	}
	if err := receiver.commit(ctx); err != nil {
		return MirrorState{}, err
	}

	m.progress.total.Store(receiver.next.Outcome.Bytes)
	m.progress.done.Store(receiver.next.Outcome.Bytes)
	return receiver.next.toMirrorState(), nil
}

// wrapDiskError adds the operation and the mirror's directory to an error of this host's disk. It returns nil for nil.
func (m *Mirror) wrapDiskError(op string, err error) error {
	if err == nil {
		return nil
	}
	return (&destinationTree{dir: m.cfg.Dir}).wrapDiskError(op, err)
}
