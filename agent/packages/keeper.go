// Package packages provides the packages that a host's copies run from. It fetches, unpacks and
// keeps them, retries failures for ever, and removes unused ones.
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

// Ref names a package as a copy uses it.
type Ref struct {
	Digest artifact.Digest
	URL    string // the source if no host has the package; may be empty
	Plain  string // the file name of a package that is not an archive
	Image  bool   // it is the package of an image
}

// RefOf returns the package that run names; ok is false if it names none. A path is an error,
// because a host cannot fetch it.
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

// Config of a Keeper.
type Config struct {
	Store   *artifact.Store
	Fetcher *artifact.Fetcher
	// Sources returns the hosts to ask for a package. From is a host that is known
	// to have it, empty if none is.
	Sources func(from string) []artifact.Source
	// Admit checks a fetched package before it is unpacked; nil admits all. artifact.ErrRefused
	// marks the package itself as bad.
	Admit func(context.Context, artifact.Digest) error
	// Earlier returns the packages that only earlier versions of apps use, the oldest first. It
	// is called when space is short. Nil: there are none.
	Earlier func(context.Context) ([]Earlier, error)
	// Short is called with whether a package lacks space although nothing more can be removed.
	// It must not block. May be nil.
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
	orElse(&c.Bound, 10<<30)
	orElse(&c.Grace, time.Hour)
	orElse(&c.Patience, time.Minute)
	orElse(&c.Tend, time.Minute)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

func orElse[T comparable](v *T, otherwise T) {
	var zero T
	if *v == zero {
		*v = otherwise
	}
}

// Wanted is the complete list of the packages that a host should have.
type Wanted struct {
	Unpacked []Ref // for copies, now or soon
	Stored   []Ref // for other hosts
	Spare    []Ref // of earlier versions: stored only where there is room
	// Pinned packages stay if they are here, besides all of the above. Those of Config.Earlier
	// give way when space is short.
	Pinned map[artifact.Digest]bool
	// Assigned are the pinned packages of the apps with copies on this host. The unpacked files
	// of the others give way when space is short.
	Assigned map[artifact.Digest]bool
}

// Keeper provides packages. Its methods may be called from any goroutine; it
// does nothing before Run.
type Keeper struct {
	cfg   Config
	log   *slog.Logger
	wake  chan struct{} // cap 1
	slots chan struct{} // a slot for each fetch that may run at once
	jobs  sync.WaitGroup

	freeing chan struct{} // cap 1: held while space is freed
	low     chan int64    // cap 1: see FreeSpace
	saving  sync.Mutex    // held while ages are saved; taken before mu

	mu       sync.Mutex
	informed bool // Want has been called
	wanted   map[Ref]bool
	pinned   map[artifact.Digest]bool
	asked    map[Ref]ask
	running  map[Ref]*job
	idle     map[artifact.Digest]time.Time // since when each package is unused
	changed  chan struct{}

	spare    map[Ref]bool
	assigned map[artifact.Digest]bool
	givenUp  map[artifact.Digest]time.Time // when a spare package was removed, or could not be had
	offered  map[artifact.Digest]time.Time // when a pinned package was pushed again
	short    shortage

	lowAt, relievedAt time.Time // see FreeSpace
}

// ask is a request for a package from Get, Store or Fetch.
type ask struct {
	from  string
	until time.Time
}

const (
	atOnce  = 3                // packages fetched at the same time
	askedIn = 10 * time.Minute // lifetime of a request that is not repeated
)

// New returns a Keeper.
func New(cfg Config) (*Keeper, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Keeper{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), slots: make(chan struct{}, atOnce),
		wanted: map[Ref]bool{}, pinned: map[artifact.Digest]bool{}, asked: map[Ref]ask{}, running: map[Ref]*job{},
		idle: idleSince(cfg.Store.LoadAges()), changed: make(chan struct{}), freeing: make(chan struct{}, 1), low: make(chan int64, 1),
		spare: map[Ref]bool{}, givenUp: map[artifact.Digest]time.Time{}, offered: map[artifact.Digest]time.Time{},
	}, nil
}

// Want replaces the list of wanted packages.
func (k *Keeper) Want(w Wanted) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.informed = true
	clear(k.wanted)
	k.pinned = maps.Clone(w.Pinned)
	if k.pinned == nil {
		k.pinned = map[artifact.Digest]bool{}
	}
	k.assigned = maps.Clone(w.Assigned)
	clear(k.spare)
	for _, r := range w.Spare {
		k.spare[stored(r)] = true
		k.pinned[r.Digest] = true
	}
	for _, r := range w.Stored {
		k.wanted[stored(r)] = true
		k.pinned[r.Digest] = true
	}
	for _, r := range w.Unpacked {
		k.wanted[r] = true
		k.pinned[r.Digest] = true
	}
	k.signal()
}

// onlyStored marks a Ref that is fetched but not unpacked. No file can have that name.
const onlyStored = "/"

func stored(r Ref) Ref { return Ref{Digest: r.Digest, URL: r.URL, Plain: onlyStored} }

// Get returns the state of the package that run names, and starts fetching it if needed. It
// never blocks. A run without a package is ready, with no directory.
func (k *Keeper) Get(run intent.Run) State {
	ref, ok, err := RefOf(run)
	switch {
	case err != nil:
		return State{Failed: true, Why: fmt.Sprintf("use artifact: %v; only a digest names a package on hosts: apply again", err)}
	case !ok:
		return State{Ready: true}
	}
	if dir, ready := k.unpacked(ref); ready {
		return State{Dir: dir, Ready: true}
	}
	return k.ask(ref, "")
}

// Store is like Get, but does not unpack the package. It fails for a run without a package.
func (k *Keeper) Store(run intent.Run) State {
	ref, ok, err := RefOf(run)
	switch {
	case err != nil || !ok:
		return State{Failed: true, Stuck: true, Why: fmt.Sprintf("it names no package: %v", err)}
	case k.cfg.Store.Has(ref.Digest):
		return State{Ready: true}
	}
	return k.ask(stored(ref), "")
}

// Fetch is like Store, for a digest. from is a host that has the package.
func (k *Keeper) Fetch(d artifact.Digest, from string) State {
	k.Offer(d)
	if k.cfg.Store.Has(d) {
		return State{Ready: true}
	}
	return k.ask(stored(Ref{Digest: d}), from)
}

func (k *Keeper) ask(ref Ref, from string) State {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.asked[ref] = ask{from, time.Now().Add(askedIn)}
	j := k.running[ref]
	if j == nil {
		k.signal()
		return State{Why: "package " + ref.Digest.Short() + " is to be fetched"}
	}
	return j.state
}

// Changed returns a channel that is closed when a State may differ from what it
// was. Get the channel first, then the State: then no change is missed.
func (k *Keeper) Changed() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.changed
}

// announce is called with mu held.
func (k *Keeper) announce() {
	close(k.changed)
	k.changed = make(chan struct{})
}

func (k *Keeper) signal() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run provides the wanted packages until ctx ends.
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
			k.tend(ctx)
		case lacks := <-k.low:
			k.jobs.Go(func() { k.relieve(ctx, lacks) }) // it may wait for a leader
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
		if _, given := k.givenUp[ref.Digest]; !given && now.Sub(k.lowAt) >= lowLasts {
			need[ref] = true
		}
	}
	for ref, a := range k.asked {
		if now.After(a.until) || k.have(ref) {
			delete(k.asked, ref)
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
		if k.running[ref] != nil || k.have(ref) {
			continue
		}
		j := &job{k: k, ref: ref, from: k.asked[ref].from, state: State{Why: "package " + ref.Digest.Short() + " is to be fetched"}}
		jctx, cancel := context.WithCancel(ctx)
		j.cancel = cancel
		k.running[ref] = j
		k.jobs.Go(func() {
			defer cancel()
			j.run(jctx)
		})
	}
}

// have reports whether the package is here in the form that ref asks for.
func (k *Keeper) have(ref Ref) bool {
	if ref.Plain == onlyStored {
		return k.cfg.Store.Has(ref.Digest)
	}
	_, ok := k.unpacked(ref)
	return ok
}

// unpacked returns the directory that a package is unpacked to, and whether it is.
func (k *Keeper) unpacked(ref Ref) (dir string, ok bool) {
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

// Remove removes a package that nobody needs.
func (k *Keeper) Remove(d artifact.Digest) error {
	if k.Pinned(d) {
		return fmt.Errorf("remove package %s: an app needs it", d.Short())
	}
	return k.cfg.Store.Remove(d)
}
