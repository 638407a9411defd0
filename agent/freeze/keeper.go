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

	"github.com/ganglion-mesh/ganglion/trust"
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
var errNotStored = errors.New("everything asked for is frozen, but it could not be stored: if this agent restarts before it is, it may have to hear of it from other hosts")

// Config configures a Keeper. Logger may be nil.
type Config struct {
	Identity *trust.Identity
	// Load returns the records last saved, none at first. Save returns once they would survive a
	// loss of power.
	Load func() ([][]byte, error)
	Save func([][]byte) error
	// Damaged is called if some saved records are invalid, so that the corrupt file can be set aside. Without this callback,
	// the next Save overwrites the file.
	Damaged func(error) error
	// File is the path of a file whose existence requests a freeze, as an operator's last resort. The Keeper reads and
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
	OnChange func(before, after *View)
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

// Keeper tracks on this host whether an operator has paused (frozen) automatic actions. It saves each change before applying
// it. A freeze is applied even if it cannot be saved. Its methods may be called from any goroutine, whether or not Run is
// active.
type Keeper struct {
	cfg   Config
	inbox chan []byte
	view  atomic.Pointer[View]

	mu         sync.Mutex // held while a change is saved and announced
	set        recordSet
	saveFailed chan struct{} // signalled when the records could not be saved; capacity 1
	stored     bool
	changed    chan struct{}
}

// New loads the saved records and reads Config.File, so that a frozen host takes no action at
// its start.
func New(cfg Config) (*Keeper, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	k := &Keeper{cfg: cfg, inbox: make(chan []byte, maxWaiting), changed: make(chan struct{}), saveFailed: make(chan struct{}, 1), stored: true}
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
func (k *Keeper) load(records [][]byte) error {
	var errs []error
	for _, b := range records {
		r, err := decodeRecord(k.cfg.Identity, b)
		if err == nil {
			k.set, _ = k.set.with(r)
		}
		errs = append(errs, err)
	}

	err := errors.Join(errs...)
	if err == nil {
		return nil
	}
	k.stored = false
	signal(k.saveFailed)
	if k.cfg.Damaged == nil {
		return nil
	}
	return k.cfg.Damaged(fmt.Errorf("load freeze: %w", err))
}

// View returns a snapshot of which automatic actions are currently paused. It never blocks.
func (k *Keeper) View() *View { return k.view.Load() }

// Changed returns a channel that is closed at the next change. Call it before View.
func (k *Keeper) Changed() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.changed
}

// Freeze freezes apps, or everything if apps is empty, in addition to earlier freezes. On return the freeze is on disk
// and in effect; other hosts learn of it in about a second. If the disk refuses the write, the freeze still applies and
// the error says so.
func (k *Keeper) Freeze(apps []string, hard bool) (*View, error) {
	return k.FreezeUntil(apps, hard, 0, "")
}

// FreezeUntil pauses automatic actions like Freeze, but with an expiry in Unix seconds, after which the leader resumes them.
// Zero means no expiry. An existing freeze is never shortened. The requester's name is recorded with the freeze.
func (k *Keeper) FreezeUntil(apps []string, hard bool, until int64, user string) (*View, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	next := k.set.nextFreeze(apps, hard, until)
	next.User = user
	r, err := signFreeze(k.cfg.Identity, next)
	if err != nil {
		return nil, fmt.Errorf("freeze: %w", err)
	}
	if err := k.applyRecord(r); err != nil {
		return nil, fmt.Errorf("freeze: %w", err)
	}
	return k.view.Load(), nil
}

// Epoch returns the highest known epoch of freezes and thaws. A thaw needs a higher one to end
// all freezes.
func (k *Keeper) Epoch() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.set.epoch()
}

// Records returns all known records, for other hosts to Merge.
func (k *Keeper) Records() [][]byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.set.encode()
}

// Digest returns a hash of the freeze and thaw commands that this host knows. Two hosts compare hashes to find out whether
// they need to sync.
func (k *Keeper) Digest() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.set.digest()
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
func (k *Keeper) Merge(records [][]byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	var errs []error
	for _, b := range records {
		errs = append(errs, k.merge(b))
	}
	return errors.Join(errs...)
}

func (k *Keeper) merge(b []byte) error {
	if slices.ContainsFunc(k.set.all(), func(r *Signed) bool { return string(r.encode()) == string(b) }) {
		return nil // already known, as most records are: skip the expensive signature check
	}
	r, err := decodeRecord(k.cfg.Identity, b)
	if err != nil {
		return err
	}
	if !r.Record.Thaw && k.cfg.Revoked(r.key) {
		return fmt.Errorf("freeze by %s: that host was removed", r.Record.By)
	}
	return k.applyRecord(r)
}

// applyRecord saves r, puts it into effect and announces it, in that order. A freeze that cannot be saved takes effect
// anyway, because stopping automatic actions is safe. The caller holds mu.
func (k *Keeper) applyRecord(r *Signed) error {
	next, changed := k.set.with(r)
	if !changed {
		return nil
	}

	err := k.cfg.Save(next.encode())
	if err != nil && r.Record.Thaw {
		return err
	}
	if k.stored = err == nil; err != nil {
		k.cfg.Logger.Error("a freeze could not be stored; it holds until this agent restarts, and is tried again", "error", err)
		err = fmt.Errorf("%w: %w", errNotStored, err)
		signal(k.saveFailed)
	}

	before, after := k.view.Load(), next.view()
	k.set = next
	k.view.Store(after)
	close(k.changed)
	k.changed = make(chan struct{})
	k.cfg.Spread(next.encode())
	k.cfg.OnChange(before, after)
	return err
}

// retrySave retries a failed save, and reports whether all records are on disk.
func (k *Keeper) retrySave() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.stored {
		k.stored = k.cfg.Save(k.set.encode()) == nil
	}
	return k.stored
}

// signal sends on c without blocking.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Hear queues a record from gossip. It never blocks.
func (k *Keeper) Hear(record []byte) {
	select {
	case k.inbox <- slices.Clone(record):
	default:
	}
}

// Run merges queued records and watches Config.File until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	k.cfg.Spread(k.Records())
	there := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		k.watchFile(ctx, func() { signal(there) })
	})

	var retryTimer <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.saveFailed:
			retryTimer = time.After(saveRetryInterval)
		case <-retryTimer:
			if retryTimer = nil; !k.retrySave() {
				retryTimer = time.After(saveRetryInterval)
			} else if k.cfg.File != "" {
				signal(there) // the freeze is now saved, so the file that requested it can be processed and removed
			}
		case b := <-k.inbox:
			if err := k.Merge([][]byte{b}); err != nil {
				k.cfg.Logger.Debug("merge freeze records", "error", err)
			}
		case <-there:
			if err := k.freezeIfRequestFileExists(); err != nil {
				k.cfg.Logger.Error("asked to freeze by a file", "file", k.cfg.File, "error", err)
			}
		}
	}
}

// watchFile calls the given function whenever the file that requests a freeze may have appeared, until ctx ends.
func (k *Keeper) watchFile(ctx context.Context, there func()) {
	if k.cfg.File == "" {
		return
	}
	if k.cfg.Watch != nil {
		err := k.cfg.Watch(ctx, there)
		if ctx.Err() != nil {
			return
		}
		k.cfg.Logger.Warn("the file that asks for a freeze cannot be watched: polling it instead", "file", k.cfg.File, "every", pollEvery, "error", err)
	}
	look := time.NewTicker(pollEvery)
	defer look.Stop()
	for {
		select {
		case <-look.C:
			there()
		case <-ctx.Done():
			return
		}
	}
}

// freezeIfRequestFileExists freezes if Config.File exists, and removes it once the freeze is saved. Each line
// is "--hard" or the name of an app. An unreadable file freezes everything.
func (k *Keeper) freezeIfRequestFileExists() error {
	if k.cfg.File == "" || !k.retrySave() {
		return nil
	}
	info, err := os.Lstat(k.cfg.File)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	var text []byte
	if err == nil && info.Mode().IsRegular() && info.Size() <= maxRequestFile {
		text, _ = os.ReadFile(k.cfg.File)
	}
	apps := strings.Fields(string(text))
	hard := slices.Contains(apps, "--hard")
	apps = slices.DeleteFunc(apps, func(s string) bool { return s == "--hard" })

	if _, err := k.Freeze(apps, hard); errors.Is(err, errNotStored) {
		return nil // keep the request file, so that the unsaved freeze survives an agent restart
	} else if err != nil {
		return err
	}
	k.cfg.Logger.Warn("frozen by a file", "file", k.cfg.File, "hard", hard, "apps", apps)
	return os.Remove(k.cfg.File)
}
