package freeze

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/trust"
)

const (
	// pollEvery is how often Config.File is polled if it cannot be watched.
	pollEvery = 500 * time.Millisecond
	// maxWaiting limits the queue of gossiped freeze and thaw messages that await a signature check. Dropping one is
	// harmless, because gossip sends it again.
	maxWaiting = 64
	// maxRequestFile is the size limit of the file that requests a freeze.
	maxRequestFile = 64 << 10
	// saveRetryInterval is how often a failed save is retried.
	saveRetryInterval = 5 * time.Second
)

// errNotStored means that a freeze is in force but not on disk.
var errNotStored = errors.New("everything asked for is frozen, but it could not be stored: " +
	"if this agent restarts before it is, it may have to hear of it from other hosts")

// Config configures a Manager. Logger may be nil.
type Config struct {
	Identity *trust.Identity
	// Load returns the records last saved, none at first. Save returns once they would survive a
	// loss of power.
	Load func() ([][]byte, error)
	Save func([][]byte) error
	// Damaged is called if some saved records are invalid, so that the corrupt file can be set aside. Without this callback,
	// the next Save overwrites the file.
	Damaged func(error) error
	// File is the path of a file whose existence requests a freeze, as an operator's last resort. The Manager reads and
	// removes it. If File is empty, there is no such file.
	File string
	// Watch calls its callback whenever File may have appeared, until ctx ends. The callback does not block. If Watch is nil
	// or fails, File is polled twice a second.
	Watch func(ctx context.Context, there func()) error
	// Revoked reports whether the host with a public key was removed.
	Revoked func(key []byte) bool
	// Spread sends all records to the other hosts. It is called at the start and after each change, and must not block.
	Spread func(records [][]byte)
	// OnChange is called for each change, in order, from one goroutine at a time.
	OnChange func(before, after *State)
	Logger   *slog.Logger
}

func (c *Config) validate() error {
	if c.Identity == nil || c.Load == nil || c.Save == nil || c.Revoked == nil || c.Spread == nil || c.OnChange == nil {
		return errors.New("configure freeze: something is missing")
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Manager tracks on this host whether an operator has paused (frozen) automatic actions. It saves each change before applying
// it. A freeze is applied even if it cannot be saved. Its methods may be called from any goroutine, whether or not Run is
// active.
type Manager struct {
	cfg   Config
	inbox chan []byte
	view  atomic.Pointer[State]

	mu         sync.Mutex // held while a change is saved and announced
	set        recordSet
	saveFailed chan struct{} // signalled when the records could not be saved; capacity 1
	stored     bool
	changed    chan struct{}
}

// New loads the saved records and reads Config.File, so that a frozen host takes no action at
// its start.
func New(cfg Config) (*Manager, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	k := &Manager{cfg: cfg, inbox: make(chan []byte, maxWaiting), changed: make(chan struct{}), saveFailed: make(chan struct{}, 1), stored: true}
	records, err := cfg.Load()
	if err != nil {
		return nil, err
	}
	if err := k.load(records); err != nil {
		return nil, err
	}
	k.view.Store(k.set.view())
	return k, k.freezeIfRequestFileExists()
}

// load merges the saved records. It drops invalid ones, and then schedules a save of the rest.
func (m *Manager) load(records [][]byte) error {
	var errs []error
	for _, b := range records {
		r, err := decodeRecord(m.cfg.Identity, b)
		if err == nil {
			m.set, _ = m.set.with(r)
		}
		errs = append(errs, err)
	}

	err := errors.Join(errs...)
	if err == nil {
		return nil
	}
	m.stored = false
	signal(m.saveFailed)
	if m.cfg.Damaged == nil {
		return nil
	}
	return m.cfg.Damaged(fmt.Errorf("load freeze: %w", err))
}

// FreezeState returns a snapshot of which automatic actions are currently paused. It never blocks.
func (m *Manager) FreezeState() *State { return m.view.Load() }

// Changed returns a channel that is closed at the next change. Call it before FreezeState.
func (m *Manager) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Freeze freezes apps, or everything if apps is empty, in addition to earlier freezes. On return the freeze is on disk
// and in effect; other hosts learn of it in about a second. If the disk refuses the write, the freeze still applies and
// the error says so.
func (m *Manager) Freeze(apps []string, hard bool) (*State, error) {
	return m.FreezeUntil(apps, hard, 0, "")
}

// FreezeUntil pauses automatic actions like Freeze, but with an expiry in Unix seconds, after which the leader resumes them.
// Zero means no expiry. An existing freeze is never shortened. The requester's name is recorded with the freeze.
func (m *Manager) FreezeUntil(apps []string, hard bool, expiry int64, requester string) (*State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := m.set.nextFreeze(apps, hard, expiry)
	next.User = requester
	r, err := signFreeze(m.cfg.Identity, next)
	if err != nil {
		return nil, fmt.Errorf("freeze: %w", err)
	}
	if err := m.applyFreezeOrThaw(r); err != nil {
		return nil, fmt.Errorf("freeze: %w", err)
	}
	return m.view.Load(), nil
}

// Epoch returns the highest known epoch of freezes and thaws. A thaw needs a higher one to end
// all freezes.
func (m *Manager) Epoch() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.set.epoch()
}

// Records returns all known records, for other hosts to Merge.
func (m *Manager) Records() [][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.set.encode()
}

// Digest returns a hash of the freeze and thaw commands that this host knows. Two hosts compare hashes to find out whether
// they need to sync.
func (m *Manager) Digest() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.set.digest()
}

// digest hashes the freeze and thaw commands in the set. Signatures are left out: after an election, the same command can
// exist with two different signatures.
func (s recordSet) digest() string {
	sum := sha256.New()
	for _, r := range s.all() {
		sum.Write(r.body)
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

func (s recordSet) encode() [][]byte {
	var out [][]byte
	for _, r := range s.all() {
		out = append(out, r.encode())
	}
	return out
}

// Merge adds the records of another host. An invalid record does not block the others.
func (m *Manager) Merge(signedFreezeRecords [][]byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var errs []error
	for _, b := range signedFreezeRecords {
		errs = append(errs, m.mergeFreezeRecord(b))
	}
	return errors.Join(errs...)
}

func (m *Manager) mergeFreezeRecord(encoded []byte) error {
	if slices.ContainsFunc(m.set.all(), func(r *SignedRecord) bool { return string(r.encode()) == string(encoded) }) {
		return nil // already known, as most records are: skip the expensive signature check
	}
	r, err := decodeRecord(m.cfg.Identity, encoded)
	if err != nil {
		return err
	}
	if !r.Record.Thaw && m.cfg.Revoked(r.key) {
		return fmt.Errorf("freeze by %s: that host was removed", r.Record.By)
	}
	return m.applyFreezeOrThaw(r)
}

// applyFreezeOrThaw saves r, puts it into effect and announces it, in that order. A freeze that cannot be saved takes effect
// anyway, because stopping automatic actions is safe. The caller holds mu.
func (m *Manager) applyFreezeOrThaw(r *SignedRecord) error {
	next, changed := m.set.with(r)
	if !changed {
		return nil
	}

	err := m.cfg.Save(next.encode())
	if err != nil && r.Record.Thaw {
		return err
	}
	if m.stored = err == nil; err != nil {
		m.cfg.Logger.Error("a freeze could not be stored; it holds until this agent restarts, and is tried again", "error", err)
		err = fmt.Errorf("%w: %w", errNotStored, err)
		signal(m.saveFailed)
	}

	before, after := m.view.Load(), next.view()
	m.set = next
	m.view.Store(after)
	close(m.changed)
	m.changed = make(chan struct{})
	m.cfg.Spread(next.encode())
	m.cfg.OnChange(before, after)
	return err
}

// retrySave retries a failed save, and reports whether all records are on disk.
func (m *Manager) retrySave() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.stored {
		m.stored = m.cfg.Save(m.set.encode()) == nil
	}
	return m.stored
}

// signal sends on c without blocking.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// EnqueueGossipRecord queues a record from gossip. It never blocks.
func (m *Manager) EnqueueGossipRecord(record []byte) {
	select {
	case m.inbox <- slices.Clone(record):
	default:
	}
}

// Run merges queued records and watches Config.File until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	m.cfg.Spread(m.Records())
	fileAppeared := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		m.watchFreezeRequestFile(ctx, func() { signal(fileAppeared) })
	})

	var retryTimer <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.saveFailed:
			retryTimer = time.After(saveRetryInterval)
		case <-retryTimer:
			if retryTimer = nil; !m.retrySave() {
				retryTimer = time.After(saveRetryInterval)
			} else if m.cfg.File != "" {
				signal(fileAppeared) // the freeze is now saved, so the file that requested it can be processed and removed
			}
		case b := <-m.inbox:
			if err := m.Merge([][]byte{b}); err != nil {
				m.cfg.Logger.Debug("merge freeze records", "error", err)
			}
		case <-fileAppeared:
			if err := m.freezeIfRequestFileExists(); err != nil {
				m.cfg.Logger.Error("asked to freeze by a file", "file", m.cfg.File, "error", err)
			}
		}
	}
}

// watchFreezeRequestFile calls the given function whenever the file that requests a freeze may have appeared, until ctx ends.
func (m *Manager) watchFreezeRequestFile(ctx context.Context, onChange func()) {
	if m.cfg.File == "" {
		return
	}
	if m.cfg.Watch != nil {
		err := m.cfg.Watch(ctx, onChange)
		if ctx.Err() != nil {
			return
		}
		m.cfg.Logger.Warn("the file that asks for a freeze cannot be watched: polling it instead", "file", m.cfg.File, "every", pollEvery, "error", err)
	}
	ticker := time.NewTicker(pollEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			onChange()
		case <-ctx.Done():
			return
		}
	}
}

// freezeIfRequestFileExists freezes if Config.File exists, and removes it once the freeze is saved. Each line
// is "--hard" or the name of an app. An unreadable file freezes everything.
func (m *Manager) freezeIfRequestFileExists() error {
	if m.cfg.File == "" || !m.retrySave() {
		return nil
	}
	info, err := os.Lstat(m.cfg.File)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	var text []byte
	if err == nil && info.Mode().IsRegular() && info.Size() <= maxRequestFile {
		text, _ = os.ReadFile(m.cfg.File)
	}
	apps := strings.Fields(string(text))
	hard := slices.Contains(apps, "--hard")
	apps = slices.DeleteFunc(apps, func(s string) bool { return s == "--hard" })

	if _, err := m.Freeze(apps, hard); errors.Is(err, errNotStored) {
		return nil // keep the request file, so that the unsaved freeze survives an agent restart
	} else if err != nil {
		return err
	}
	m.cfg.Logger.Warn("frozen by a file", "file", m.cfg.File, "hard", hard, "apps", apps)
	return os.Remove(m.cfg.File)
}
