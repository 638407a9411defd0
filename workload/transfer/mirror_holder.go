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

// MirrorConfig of a Mirror.
type MirrorConfig struct {
	// Dir is a directory for this mirror alone. The tree is Dir/data.
	Dir string
	// Reserve is how much room on the disk must be left. Default: 64 MiB.
	Reserve int64
	// Stall is after how long without an answer a round fails. Default: 2 minutes.
	Stall time.Duration
}

// MirrorState describes a whole state: the home's tree at one instant.
type MirrorState struct {
	Taken    time.Time     // by the home's clock; all writes before it are in
	Serial   uint64        // of the Capture
	Bytes    int64         // of the files on the home's disk
	Pause    time.Duration // of the writers in that round; 0: there was none
	Received int64         // bytes of file content in that round
	Owner    Owner         // has the files of the top directory's owner here
	Label    string        // of the Capture
	Emptied  string        // the volumes that have kept their files, with spaces between them
}

// RoundConfig of one round.
type RoundConfig struct {
	// Client posts to URL, which leads to Sender.Serve.
	Client *http.Client
	URL    string
	// Owner is as in Config. If it changes, the round compares all files.
	Owner *Owner
	// Volumes are directories, relative to the tree. One that is emptied at the home keeps its files
	// here. If all are empty there, the round fails with an EmptiedError.
	Volumes []string
	// Accept may refuse the home's label, before a whole state changes. It may be nil.
	Accept func(held MirrorState, label string) error
}

// ErrNoState means that a mirror has no whole state.
var ErrNoState = errors.New("the mirror has no whole state yet")

// Mirror holds a copy of another host's tree, and goes from one whole state to the next.
// Any goroutine may call its methods.
type Mirror struct {
	cfg      MirrorConfig
	state    atomic.Pointer[stored] // the last whole state; nil: none
	progress progress
	life     context.Context //nolint:containedctx // Close ends it
	end      context.CancelCauseFunc
	step     func(name string) error // lets tests interrupt a commit or an apply

	rounds turn        // held during a round
	disk   turn        // held to change the state, or a tree that has one; it guards the next fields
	queue  []uint64    // the committed journals that are not applied yet
	intact uint64      // the journal that this process has written and not begun to apply
	unsure bool        // the state on the disk may differ from the one in memory
	shown  MirrorState // the state of the tree while it rests

	mu    sync.Mutex
	rests int
	awake chan struct{} // closed when rests falls to zero
}

// turn is a lock that can be waited for with a context.
type turn chan struct{}

func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		if ctx.Err() == nil {
			return nil
		}
		t.give()
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

func (t turn) give() { <-t }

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
	m := &Mirror{cfg: cfg, rounds: make(turn, 1), disk: make(turn, 1), step: func(string) error { return nil }}
	if err := m.load(); err != nil {
		return nil, fmt.Errorf("open mirror: %w", err)
	}
	m.life, m.end = context.WithCancelCause(context.Background())
	return m, nil
}

// Close ends a running round or apply, and waits for it. The tree does not change afterwards.
func (m *Mirror) Close() error {
	m.end(errClosed)
	for _, t := range []turn{m.rounds, m.disk} {
		t <- struct{}{}
		t.give()
	}
	return nil
}

// during returns a context that also ends with the Mirror.
func (m *Mirror) during(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	if m.life.Err() != nil {
		cancel(errClosed)
	}
	stop := context.AfterFunc(m.life, func() { cancel(errClosed) })
	return ctx, func() { stop(); cancel(nil) }
}

func (m *Mirror) tree() string { return filepath.Join(m.cfg.Dir, Data) }

// State returns the last whole, durable state, and reports whether there is one. It does not block.
func (m *Mirror) State() (MirrorState, bool) {
	if s := m.state.Load(); s != nil {
		return s.public(), true
	}
	return MirrorState{}, false
}

// Progress returns how many bytes of the tree the running or the last round has looked at, of how many.
func (m *Mirror) Progress() (done, total int64) {
	return m.progress.done.Load(), m.progress.total.Load()
}

// Rest brings the tree to the last whole state, flushed, and keeps it unchanged until release. Rounds
// go on meanwhile and queue their journals. If the tree already rests, it stays at the state that it
// has, which st describes. Without a whole state Rest returns ErrNoState.
func (m *Mirror) Rest(ctx context.Context) (tree string, st MirrorState, release func(), err error) {
	ctx, stop := m.during(ctx)
	defer stop()
	if err := m.disk.take(ctx); err != nil {
		return "", st, nil, err
	}
	defer m.disk.give()
	if err := m.settle(ctx); err != nil {
		return "", st, nil, err
	}
	st, ok := m.State()
	if !ok {
		return "", st, nil, ErrNoState
	}
	if len(m.queue) == 0 {
		m.shown = st
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rests++; m.rests == 1 {
		m.awake = make(chan struct{})
	}
	return m.tree(), m.shown, sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.rests--; m.rests == 0 {
			close(m.awake)
			m.awake = nil
		}
	}), nil
}

// Surrender calls take with the tree in its last whole state, if it has one. take moves the tree away,
// and the next round begins anew. Surrender fails while the tree rests.
func (m *Mirror) Surrender(ctx context.Context, take func(tree string, st MirrorState) error) error {
	for _, t := range []turn{m.rounds, m.disk} {
		if err := t.take(ctx); err != nil {
			return err
		}
		defer t.give()
	}
	if m.resting() != nil {
		return errors.New("the mirror is being read")
	}
	if err := m.settle(ctx); err != nil {
		return err
	}
	if st, whole := m.State(); whole {
		if err := take(m.tree(), st); err != nil {
			return err
		}
	}
	return m.forget()
}

// resting returns a channel that is closed when the tree stops resting, or nil if it does not rest.
func (m *Mirror) resting() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.awake
}

// Round brings the mirror to the present state of the home. After an error the mirror has its earlier
// whole state, or the new one if only applying it failed: see State. Rounds run one at a time.
//
// If the home does not know the mirror's state, the holder lists its tree. While the tree rests
// with queued journals, such a round waits for the release.
func (m *Mirror) Round(ctx context.Context, cfg RoundConfig) (MirrorState, error) {
	if cfg.Client == nil || cfg.URL == "" {
		return MirrorState{}, errors.New("configure mirror: Client or URL is missing")
	}
	ctx, stop := m.during(ctx)
	defer stop()
	if err := m.rounds.take(ctx); err != nil {
		return MirrorState{}, err
	}
	defer m.rounds.give()
	owner := Owner{os.Getuid(), os.Getgid()}
	if cfg.Owner != nil && os.Geteuid() == 0 {
		owner = *cfg.Owner
	}
	st, err := m.round(ctx, cfg, owner, false)
	if errors.Is(err, errUnknownToken) {
		st, err = m.round(ctx, cfg, owner, true)
	}
	return st, err
}

func (m *Mirror) round(ctx context.Context, cfg RoundConfig, owner Owner, list bool) (MirrorState, error) {
	in := &intake{Mirror: m, next: stored{Owner: owner}, list: list}
	defer in.close()
	if err := in.begin(ctx); err != nil {
		return MirrorState{}, err
	}
	if err := in.receive(ctx, cfg); err != nil {
		return MirrorState{}, err
	}
	if err := in.commit(ctx); err != nil {
		return MirrorState{}, err
	}
	m.progress.total.Store(in.next.Outcome.Bytes)
	m.progress.done.Store(in.next.Outcome.Bytes)
	return in.next.public(), nil
}

// explain explains an error of the holder's disk.
func (m *Mirror) explain(op string, err error) error {
	if err == nil {
		return nil
	}
	return (&destination{dir: m.cfg.Dir}).explain(op, err)
}
