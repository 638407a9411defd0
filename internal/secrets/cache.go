package secrets

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload/masks"
)

// CacheConfig configures a Cache.
type CacheConfig struct {
	Path      string // path of the file that stores the encrypted values
	HostKey   []byte // the private key of the host's identity; the file's key is derived from it
	MasksPath string // path of the file with the fingerprints by which secret values are masked in output
	// HasOutput reports whether the host keeps output of an app.
	HasOutput func(app string) bool
	// Fetch asks the voters for values. It may return only some of them.
	Fetch  func(ctx context.Context, wanted []state.SecretRef) ([]peerapi.SecretValue, error)
	Logger *slog.Logger
}

// Cache holds the values of the secrets that this host's copies use, in memory and encrypted on disk. The file lets a
// host start its copies after a boot without reaching a voter. Cache is safe for concurrent use.
type Cache struct {
	cfg  CacheConfig
	key  key
	wake chan struct{} // cap 1: the wanted values have changed

	savingMasks sync.Mutex                 // held while the masks are written; locked before mu
	savedMasks  map[string]*masks.Redactor // the masks on the disk; guarded by savingMasks

	mu        sync.Mutex
	wanted    []state.SecretRef
	values    map[state.SecretRef][]byte
	lost      map[state.SecretRef]bool
	unsaved   bool                         // there are changes in memory that have not been written to disk yet
	byApp     map[string][]state.SecretRef // the wanted secrets, grouped by the app that declares them
	specs     map[string]intent.App        // declarations of the apps in byApp
	redactors map[string]*masks.Redactor   // masks that hide secret values in each app's output, by app
	changed   chan struct{}
}

type cacheFile struct {
	Values []cachedValue `json:"values"`
}

type cachedValue struct {
	state.SecretRef
	Sealed []byte `json:"sealed"`
}

// OpenCache loads the stored values. It starts nothing.
func OpenCache(cfg CacheConfig) (*Cache, error) {
	k, err := hkdf.Key(sha256.New, cfg.HostKey, nil, "ganglion secrets of a host", chacha20poly1305.KeySize)
	if err != nil {
		return nil, fmt.Errorf("derive the key for secrets: %w", err)
	}

	c := &Cache{
		cfg: cfg, key: k, wake: make(chan struct{}, 1), changed: make(chan struct{}),
		values: map[state.SecretRef][]byte{}, lost: map[state.SecretRef]bool{}, redactors: map[string]*masks.Redactor{},
	}

	var file cacheFile
	if err := durable.ReadOrQuarantine(cfg.Path, fileFormat, &file, cfg.Logger,
		"copies with secrets start only after a voter has sent the values again"); err != nil {
		return nil, err
	}
	for _, v := range file.Values {
		if value, err := c.key.open(v.Name, v.Version, v.Sealed); err == nil {
			c.keep(v.SecretRef, value)
		}
	}
	c.unsaved = len(c.values) < len(file.Values) // rewrite the file if some values were encrypted with an earlier host key
	return c, c.loadRedactors()
}

// keep stores a value in memory. The caller holds mu.
func (c *Cache) keep(ref state.SecretRef, value []byte) {
	forbidCoreDumps()
	c.values[ref] = value
	delete(c.lost, ref)
}

// SetAssignments updates the list of secrets to cache from the host's assignments. Missing values are fetched in the background, and
// values that are no longer needed are dropped.
func (c *Cache) SetAssignments(s state.HostAssignments) {
	refs, byApp, specs := s.Secrets, map[string][]state.SecretRef{}, map[string]intent.App{}
	for _, ref := range refs {
		for _, a := range s.IncludingBackupTestCopies() {
			version, _ := state.PinnedSecretVersion(a.Spec, ref.Name)
			if app := a.Placement.App; version == ref.Version && !slices.Contains(byApp[app], ref) {
				byApp[app], specs[app] = append(byApp[app], ref), a.Spec
			}
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	had := len(c.values)
	c.wanted, c.specs = refs, specs
	if !maps.EqualFunc(byApp, c.byApp, slices.Equal) {
		c.dropUnusedRedactors(byApp)
		c.byApp = byApp
		c.updateRedactors()
	}

	maps.DeleteFunc(c.values, func(ref state.SecretRef, _ []byte) bool { return !slices.Contains(refs, ref) })
	maps.DeleteFunc(c.lost, func(ref state.SecretRef, _ bool) bool { return !slices.Contains(refs, ref) })
	if c.unsaved = c.unsaved || len(c.values) < had; c.unsaved || len(c.values) < len(refs) {
		wakeup.Send(c.wake)
	}
}

// Get implements copies.Secrets.
func (c *Cache) Get(name string, version int) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ref := range c.wanted {
		switch {
		case ref.Name != name || ref.Version != version:
		case c.lost[ref]:
			return nil, keyLostError(ref)
		default:
			return c.values[ref], nil
		}
	}
	return nil, nil
}

// Changed implements copies.Secrets.
func (c *Cache) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// errMissing makes Run retry when the voters have sent only some of the values.
var errMissing = errors.New("the voters have not sent all values")

// Run fetches and stores the wanted values until ctx ends.
func (c *Cache) Run(ctx context.Context) error {
	var retry sleep.Backoff
	var retryTimer <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.wake:
			retry.Reset()
		case <-retryTimer:
		}
		retryTimer = nil
		if err := c.update(ctx); err != nil {
			c.cfg.Logger.Debug("update secrets", "error", err)
			retryTimer = time.After(retry.Next())
		}
	}
}

// update fetches the missing secret values, saves them, and then wakes the copies that wait for them. Saving comes first, so
// that a copy that has started can start again after a power cut without reaching a voter. A failed save does not hold the
// copies back.
func (c *Cache) update(ctx context.Context) (err error) {
	var got []peerapi.SecretValue
	if missing := c.missingValues(); len(missing) > 0 {
		got, err = c.cfg.Fetch(ctx, missing)
	}
	c.storeFetched(got)
	err = errors.Join(err, c.save())
	if len(got) > 0 {
		c.mu.Lock()
		close(c.changed)
		c.changed = make(chan struct{})
		c.mu.Unlock()
	}
	if err == nil && len(c.missingValues()) > 0 {
		return errMissing
	}
	return err
}

func (c *Cache) missingValues() []state.SecretRef {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.wanted), func(ref state.SecretRef) bool { return c.values[ref] != nil })
}

func (c *Cache) storeFetched(got []peerapi.SecretValue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, v := range got {
		switch {
		case !slices.Contains(c.wanted, v.SecretRef):
		case v.Lost:
			c.lost[v.SecretRef] = true
		default:
			c.keep(v.SecretRef, v.Value)
			c.unsaved = true
		}
	}
	c.updateRedactors()
}

func (c *Cache) save() error {
	c.mu.Lock()
	values, unsaved := maps.Clone(c.values), c.unsaved
	c.unsaved = false
	c.mu.Unlock()
	if !unsaved {
		return nil
	}
	err := errors.Join(c.SaveMasks(), c.writeValues(values))
	if err != nil {
		c.mu.Lock()
		c.unsaved = true
		c.mu.Unlock()
	}
	return err
}

func (c *Cache) writeValues(values map[state.SecretRef][]byte) error {
	if len(values) == 0 {
		return removeDurably(c.cfg.Path)
	}
	var file cacheFile
	for ref, value := range values {
		sealed, err := c.key.seal(ref.Name, ref.Version, value)
		if err != nil {
			return err
		}
		file.Values = append(file.Values, cachedValue{ref, sealed})
	}
	b, err := durable.Marshal(fileFormat, file)
	if err != nil {
		return err
	}
	return durable.Replace(c.cfg.Path, b, 0o600)
}
