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
	"github.com/ganglion-mesh/ganglion/workload/artifact"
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
		r.URL, r.Plain = run.Artifact, artifact.PlainName(run.Artifact)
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

// Config configures a Keeper.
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
	Earlier func(context.Context) ([]Earlier, error)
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
		c.Earlier = func(context.Context) ([]Earlier, error) { return nil, nil }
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

// Wanted is the complete list of the packages that a host should have.
type Wanted struct {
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

// Keeper fetches, unpacks and garbage-collects the packages of a host. Its methods may be called from any goroutine; it does
// nothing before Run.
type Keeper struct {
	cfg   Config
	log   *slog.Logger
	wake  chan struct{} // capacity 1; signals Run to start or cancel fetch jobs
	slots chan struct{} // a slot for each fetch that may run at once
	jobs  sync.WaitGroup

	freeing  chan struct{} // cap 1: held while space is freed
	lowSpace chan int64    // capacity 1; passes the number of bytes to free from FreeSpace to Run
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
	offered  map[artifact.Digest]time.Time // when a pinned package was pushed again
	shortage spaceShortage

	lowAt, relievedAt time.Time // when FreeSpace was last called, and when it last triggered a removal
}

// fetchRequest is a request for a package from Get, Store or Fetch.
type fetchRequest struct {
	from  string
	until time.Time
}

const (
	maxConcurrentFetches = 3                // packages fetched at the same time
	requestTTL           = 10 * time.Minute // lifetime of a request that is not repeated
)

// New returns a Keeper.
func New(cfg Config) (*Keeper, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Keeper{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), slots: make(chan struct{}, maxConcurrentFetches),
		wanted: map[Ref]bool{}, pinned: map[artifact.Digest]bool{}, requests: map[Ref]fetchRequest{}, running: map[Ref]*fetchJob{},
		idle: idleSince(cfg.Store.LoadAges()), changed: make(chan struct{}), freeing: make(chan struct{}, 1), lowSpace: make(chan int64, 1),
		spare: map[Ref]bool{}, givenUp: map[artifact.Digest]time.Time{}, offered: map[artifact.Digest]time.Time{},
	}, nil
}

// Want replaces the list of wanted packages.
func (k *Keeper) Want(w Wanted) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.hasWanted = true
	clear(k.wanted)
	k.pinned = maps.Clone(w.Pinned)
	if k.pinned == nil {
		k.pinned = map[artifact.Digest]bool{}
	}
	k.assigned = maps.Clone(w.Assigned)

	clear(k.spare)
	for _, r := range w.Spare {
		k.spare[storedOnlyRef(r)] = true
		k.pinned[r.Digest] = true
	}
	for _, r := range w.Stored {
		k.wanted[storedOnlyRef(r)] = true
		k.pinned[r.Digest] = true
	}
	for _, r := range w.Unpacked {
		k.wanted[r] = true
		k.pinned[r.Digest] = true
	}
	k.wakeRun()
}

// onlyStored is a sentinel for the file name in a Ref. It means that the package is to be downloaded but not unpacked. "/"
// cannot clash with a real file name.
const onlyStored = "/"

func storedOnlyRef(r Ref) Ref { return Ref{Digest: r.Digest, URL: r.URL, Plain: onlyStored} }

// Get returns the state of the package that an app's run block names, and starts fetching it if needed. It never blocks. A
// run block without a package is ready, with no directory.
func (k *Keeper) Get(run intent.Run) State {
	ref, ok, err := RefOf(run)
	switch {
	case err != nil:
		return State{Failed: true, Why: fmt.Sprintf("use artifact: %v; only a digest names a package on hosts: apply again", err)}
	case !ok:
		return State{Ready: true}
	}
	if dir, ready := k.unpackedDir(ref); ready {
		return State{Dir: dir, Ready: true}
	}
	return k.request(ref, "")
}

// Store is like Get, but only downloads the package and does not unpack it. It fails if the app's run block names no
// package.
func (k *Keeper) Store(run intent.Run) State {
	ref, ok, err := RefOf(run)
	switch {
	case err != nil || !ok:
		return State{Failed: true, Stuck: true, Why: fmt.Sprintf("it names no package: %v", err)}
	case k.cfg.Store.Has(ref.Digest):
		return State{Ready: true}
	}
	return k.request(storedOnlyRef(ref), "")
}

// Fetch starts downloading a package without unpacking it, and returns its state. sourceHost may name a host that is known
// to have the package.
func (k *Keeper) Fetch(d artifact.Digest, from string) State {
	k.Offer(d)
	if k.cfg.Store.Has(d) {
		return State{Ready: true}
	}
	return k.request(storedOnlyRef(Ref{Digest: d}), from)
}

func (k *Keeper) request(ref Ref, from string) State {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.requests[ref] = fetchRequest{from, time.Now().Add(requestTTL)}
	j := k.running[ref]
	if j == nil {
		k.wakeRun()
		return State{Why: "package " + ref.Digest.Short() + " is to be fetched"}
	}
	return j.state
}

// Changed returns a channel that is closed when the State of a package may have changed. Get the channel before reading the
// State, so that no change is missed.
func (k *Keeper) Changed() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.changed
}

// notifyChanged closes and replaces the channel of Changed. It is called with mu held.
func (k *Keeper) notifyChanged() {
	close(k.changed)
	k.changed = make(chan struct{})
}

func (k *Keeper) wakeRun() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run downloads and unpacks the packages that this host needs, and removes unused ones, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	defer k.jobs.Wait()
	tick := time.NewTicker(k.cfg.Tend)
	defer tick.Stop()
	for {
		k.reconcile(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		case <-tick.C:
			k.maintain(ctx)
		case lacks := <-k.lowSpace:
			k.jobs.Go(func() { k.freeSpaceForAppData(ctx, lacks) }) // in the background, because it may have to wait for the leader
		}
	}
}

// reconcile starts the jobs that are needed and ends those that are not.
func (k *Keeper) reconcile(ctx context.Context) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	need := maps.Clone(k.wanted)
	maps.DeleteFunc(k.givenUp, func(_ artifact.Digest, at time.Time) bool { return now.Sub(at) >= k.cfg.Grace })
	for ref := range k.spare {
		if _, given := k.givenUp[ref.Digest]; !given && now.Sub(k.lowAt) >= lowSpaceWindow {
			need[ref] = true
		}
	}

	for ref, a := range k.requests {
		if now.After(a.until) || k.hasPackage(ref) {
			delete(k.requests, ref)
			continue
		}
		need[ref] = true
	}

	for ref, j := range k.running {
		if !need[ref] {
			j.cancel()
		}
	}

	for ref := range need {
		if k.running[ref] != nil || k.hasPackage(ref) {
			continue
		}
		j := &fetchJob{k: k, ref: ref, from: k.requests[ref].from, state: State{Why: "package " + ref.Digest.Short() + " is to be fetched"}}
		jctx, cancel := context.WithCancel(ctx)
		j.cancel = cancel
		k.running[ref] = j
		k.jobs.Go(func() {
			defer cancel()
			j.run(jctx)
		})
	}
}

// hasPackage reports whether the package is here in the form that ref asks for.
func (k *Keeper) hasPackage(ref Ref) bool {
	if ref.Plain == onlyStored {
		return k.cfg.Store.Has(ref.Digest)
	}
	_, ok := k.unpackedDir(ref)
	return ok
}

// unpackedDir returns the directory with a package's unpacked files, or false if it has not been unpacked.
func (k *Keeper) unpackedDir(ref Ref) (dir string, ok bool) {
	if ref.Image {
		return k.cfg.Store.Images.Dir(ref.Digest)
	}
	return k.cfg.Store.Tree(ref.Digest, ref.Plain)
}

// Pinned reports whether a package must not be removed here.
func (k *Keeper) Pinned(d artifact.Digest) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.pinned[d]
}

// Remove deletes a package from the store. It fails if the package is pinned.
func (k *Keeper) Remove(d artifact.Digest) error {
	if k.Pinned(d) {
		return fmt.Errorf("remove package %s: an app needs it", d.Short())
	}
	return k.cfg.Store.Remove(d)
}
