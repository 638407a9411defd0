// Package packages provides the packages (artifacts and images) that a host's copies run from. It fetches, unpacks and keeps
// them, retries failures for ever, and removes unused ones.
package packages

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// Ref identifies a package (an artifact or image), and the form in which a copy needs it.
type Ref struct {
	Digest artifact.Digest
	URL    string // the source if no host has the package; may be empty
	Plain  string // the file name of a package that is not an archive
	Image  bool   // the package is a container image
}

// RefOf returns the package that an app's run block names; ok is false if it names none. A local path is an error, because a
// host cannot fetch it.
func RefOf(run intent.Run) (_ Ref, ok bool, err error) {
	r := Ref{}
	switch {
	case run.Image != "":
		r.Image = true
		r.Digest, err = artifact.ParseDigest(run.Digest)
	case run.Artifact == "":
		return r, false, nil
	case strings.HasPrefix(run.Artifact, "https://"):
		r.URL, r.Plain = run.Artifact, artifact.FileNameFromURL(run.Artifact)
		r.Digest, err = artifact.ParseDigest(run.Digest)
	default:
		r.Digest, err = artifact.ParseDigest(run.Artifact)
		if len(run.Command) > 0 && !path.IsAbs(run.Command[0]) {
			r.Plain = path.Base(run.Command[0])
		}
	}
	return r, err == nil, err
}

// State is the state of a package on this host.
type State struct {
	Dir    string // where it is unpacked; empty if it is not
	Ready  bool
	Failed bool   // the package is refused or unavailable; retries continue slowly
	Stuck  bool   // the last try failed, for whatever reason
	Why    string // the progress or the error; empty if Ready
}

// Config configures a Manager.
type Config struct {
	Store   *artifact.Store
	Fetcher *artifact.Fetcher
	// Sources returns the hosts to ask for a package. The argument names a host that is known to have it, and may be empty.
	Sources func(from string) []artifact.Source
	// Admit checks a fetched package before it is unpacked; nil admits all. artifact.ErrRefused
	// marks the package itself as bad.
	Admit func(context.Context, artifact.Digest) error
	// Earlier returns the packages that only earlier versions of apps use, the oldest first. It
	// is called when space is short. Nil: there are none.
	Earlier func(context.Context) ([]OldVersionPackage, error)
	// Short is called with true when a package does not fit although nothing more can be removed, and with false when that
	// shortage is over. It must not block. It may be nil.
	Short func(bool)
	Bound int64         // size limit in bytes, apart from pinned packages; default 10 GiB
	Grace time.Duration // minimum time that an unused package is kept; default 1 h
	// Patience is how long a package may be absent or corrupt at all sources before it counts as
	// failed. Default 1 min.
	Patience time.Duration
	Tend     time.Duration // interval of garbage collection; default 1 min
	Logger   *slog.Logger  // default: none
}

func (c *Config) validate() error {
	if c.Store == nil || c.Fetcher == nil || c.Sources == nil {
		return errors.New("configure packages: Store, Fetcher or Sources is missing")
	}
	if c.Bound < 0 || c.Grace < 0 || c.Patience < 0 || c.Tend < 0 {
		return errors.New("configure packages: a bound or a time is negative")
	}

	if c.Admit == nil {
		c.Admit = func(context.Context, artifact.Digest) error { return nil }
	}
	if c.Earlier == nil {
		c.Earlier = func(context.Context) ([]OldVersionPackage, error) { return nil, nil }
	}
	if c.Short == nil {
		c.Short = func(bool) {}
	}

	setDefault(&c.Bound, 10<<30)
	setDefault(&c.Grace, time.Hour)
	setDefault(&c.Patience, time.Minute)
	setDefault(&c.Tend, time.Minute)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

func setDefault[T comparable](v *T, otherwise T) {
	var zero T
	if *v == zero {
		*v = otherwise
	}
}

// DesiredPackages is the complete list of the packages that a host should have.
type DesiredPackages struct {
	Unpacked []Ref // packages to fetch and unpack, for copies that run here now or soon
	Stored   []Ref // packages to fetch without unpacking, so that other hosts can get them here
	Spare    []Ref // packages of earlier app versions, stored only if there is free space
	// Pinned lists further packages to protect from garbage collection. They are not downloaded if they are missing. Those
	// that only old app versions use can still be evicted when disk space is short.
	Pinned map[artifact.Digest]bool
	// Assigned lists the packages of apps that have copies on this host. When disk space is short, the packages of other
	// apps lose their unpacked files first.
	Assigned map[artifact.Digest]bool
}

// Manager fetches, unpacks and garbage-collects the packages of a host. Its methods may be called from any goroutine; it does
// nothing before Run.
type Manager struct {
	cfg   Config
	log   *slog.Logger
	wake  chan struct{} // capacity 1; signals Run to start or cancel fetch jobs
	slots chan struct{} // a slot for each fetch that may run at once
	jobs  sync.WaitGroup

	freeing  chan struct{} // cap 1: held while space is freed
	lowSpace chan int64    // capacity 1; passes the number of bytes to free from NotifyLowDiskSpace to Run
	saving   sync.Mutex    // held while the packages' idle times are written to disk; lock it before mu

	mu        sync.Mutex
	hasWanted bool // Want has been called
	wanted    map[Ref]bool
	pinned    map[artifact.Digest]bool
	requests  map[Ref]fetchRequest
	running   map[Ref]*fetchJob
	idle      map[artifact.Digest]time.Time // since when each package is unused
	changed   chan struct{}

	spare    map[Ref]bool
	assigned map[artifact.Digest]bool
	givenUp  map[artifact.Digest]time.Time // when the prefetch of each rollback package was suspended
	pushedAt map[artifact.Digest]time.Time // when a pinned package was pushed again
	shortage spaceShortage

	lowAt, relievedAt time.Time // when NotifyLowDiskSpace was last called, and when it last triggered a removal
}

// fetchRequest is a request for a package from Get, Store or Fetch.
type fetchRequest struct {
	sourceHost string
	until      time.Time
}

const (
	maxConcurrentFetches = 3                // packages fetched at the same time
	requestTTL           = 10 * time.Minute // lifetime of a request that is not repeated
)

// New returns a Manager.
func New(cfg Config) (*Manager, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Manager{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), slots: make(chan struct{}, maxConcurrentFetches),
		wanted: map[Ref]bool{}, pinned: map[artifact.Digest]bool{}, requests: map[Ref]fetchRequest{}, running: map[Ref]*fetchJob{},
		idle: idleSince(cfg.Store.LoadUnusedDurations()), changed: make(chan struct{}), freeing: make(chan struct{}, 1), lowSpace: make(chan int64, 1),
		spare: map[Ref]bool{}, givenUp: map[artifact.Digest]time.Time{}, pushedAt: map[artifact.Digest]time.Time{},
	}, nil
}

// SetDesiredPackages replaces the list of wanted packages.
func (m *Manager) SetDesiredPackages(w DesiredPackages) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hasWanted = true
	clear(m.wanted)
	m.pinned = maps.Clone(w.Pinned)
	if m.pinned == nil {
		m.pinned = map[artifact.Digest]bool{}
	}
	m.assigned = maps.Clone(w.Assigned)

	clear(m.spare)
	for _, r := range w.Spare {
		m.spare[refWithoutUnpacking(r)] = true
		m.pinned[r.Digest] = true
	}
	for _, r := range w.Stored {
		m.wanted[refWithoutUnpacking(r)] = true
		m.pinned[r.Digest] = true
	}
	for _, r := range w.Unpacked {
		m.wanted[r] = true
		m.pinned[r.Digest] = true
	}
	m.wakeRun()
}

// onlyStored is a sentinel for the file name in a Ref. It means that the package is to be downloaded but not unpacked. "/"
// cannot clash with a real file name.
const onlyStored = "/"

func refWithoutUnpacking(r Ref) Ref { return Ref{Digest: r.Digest, URL: r.URL, Plain: onlyStored} }

// Get returns the state of the package that an app's run block names, and starts fetching it if needed. It never blocks. A
// run block without a package is ready, with no directory.
func (m *Manager) Get(run intent.Run) State {
	ref, ok, err := RefOf(run)
	switch {
	case err != nil:
		return State{Failed: true, Why: fmt.Sprintf("use artifact: %v; only a digest names a package on hosts: apply again", err)}
	case !ok:
		return State{Ready: true}
	}
	if dir, ready := m.unpackedDir(ref); ready {
		return State{Dir: dir, Ready: true}
	}
	return m.requestFetch(ref, "")
}

// EnsureDownloaded is like Get, but only downloads the package and does not unpack it. It fails if the app's run block names no
// package.
func (m *Manager) EnsureDownloaded(run intent.Run) State {
	ref, ok, err := RefOf(run)
	switch {
	case err != nil || !ok:
		return State{Failed: true, Stuck: true, Why: fmt.Sprintf("it names no package: %v", err)}
	case m.cfg.Store.Has(ref.Digest):
		return State{Ready: true}
	}
	return m.requestFetch(refWithoutUnpacking(ref), "")
}

// Fetch starts downloading a package without unpacking it, and returns its state. sourceHost may name a host that is known
// to have the package.
func (m *Manager) Fetch(d artifact.Digest, sourceHost string) State {
	m.MarkRecentlyPushed(d)
	if m.cfg.Store.Has(d) {
		return State{Ready: true}
	}
	return m.requestFetch(refWithoutUnpacking(Ref{Digest: d}), sourceHost)
}

func (m *Manager) requestFetch(ref Ref, sourceHost string) State {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.requests[ref] = fetchRequest{sourceHost, time.Now().Add(requestTTL)}
	j := m.running[ref]
	if j == nil {
		m.wakeRun()
		return State{Why: "package " + ref.Digest.Short() + " is to be fetched"}
	}
	return j.state
}

// Changed returns a channel that is closed when the State of a package may have changed. Get the channel before reading the
// State, so that no change is missed.
func (m *Manager) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// notifyChanged closes and replaces the channel of Changed. It is called with mu held.
func (m *Manager) notifyChanged() {
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *Manager) wakeRun() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// Run downloads and unpacks the packages that this host needs, and removes unused ones, until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	defer m.jobs.Wait()
	tick := time.NewTicker(m.cfg.Tend)
	defer tick.Stop()
	for {
		m.reconcile(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
		case <-tick.C:
			m.flushAndCollectGarbage(ctx)
		case lacks := <-m.lowSpace:
			m.jobs.Go(func() { m.freeSpaceForAppData(ctx, lacks) }) // in the background, because it may have to wait for the leader
		}
	}
}

// reconcile starts the jobs that are needed and ends those that are not.
func (m *Manager) reconcile(ctx context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	need := maps.Clone(m.wanted)
	maps.DeleteFunc(m.givenUp, func(_ artifact.Digest, at time.Time) bool { return now.Sub(at) >= m.cfg.Grace })
	for ref := range m.spare {
		if _, given := m.givenUp[ref.Digest]; !given && now.Sub(m.lowAt) >= lowSpaceWindow {
			need[ref] = true
		}
	}

	for ref, a := range m.requests {
		if now.After(a.until) || m.hasPackage(ref) {
			delete(m.requests, ref)
			continue
		}
		need[ref] = true
	}

	for ref, j := range m.running {
		if !need[ref] {
			j.cancel()
		}
	}

	for ref := range need {
		if m.running[ref] != nil || m.hasPackage(ref) {
			continue
		}
		j := &fetchJob{manager: m, ref: ref, sourceHost: m.requests[ref].sourceHost, state: State{Why: "package " + ref.Digest.Short() + " is to be fetched"}}
		jctx, cancel := context.WithCancel(ctx)
		j.cancel = cancel
		m.running[ref] = j
		m.jobs.Go(func() {
			defer cancel()
			j.run(jctx)
		})
	}
}

// hasPackage reports whether the package is here in the form that ref asks for.
func (m *Manager) hasPackage(ref Ref) bool {
	if ref.Plain == onlyStored {
		return m.cfg.Store.Has(ref.Digest)
	}
	_, ok := m.unpackedDir(ref)
	return ok
}

// unpackedDir returns the directory with a package's unpacked files, or false if it has not been unpacked.
func (m *Manager) unpackedDir(ref Ref) (dir string, ok bool) {
	if ref.Image {
		return m.cfg.Store.Images.Dir(ref.Digest)
	}
	return m.cfg.Store.UnpackedDir(ref.Digest, ref.Plain)
}

// Pinned reports whether a package must not be removed here.
func (m *Manager) Pinned(d artifact.Digest) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pinned[d]
}

// Remove deletes a package from the store. It fails if the package is pinned.
func (m *Manager) Remove(d artifact.Digest) error {
	if m.Pinned(d) {
		return fmt.Errorf("remove package %s: an app needs it", d.Short())
	}
	return m.cfg.Store.Remove(d)
}
