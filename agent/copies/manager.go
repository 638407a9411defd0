// Package copies runs the copies that the topology places on this host. It starts, checks,
// restarts, replaces and stops them, and reports their status.
//
// It needs no leader: the last assignments stay in force until new ones arrive.
package copies

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/bootclock"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// Config of a Manager.
type Config struct {
	Driver   workload.Driver
	Host     string        // this host's name
	HostAddr func() string // where others reach this host, at the moment
	Dir      string        // existing directory for state that must survive a restart
	// Packages provides the directories that copies run from. Nil: there are none.
	Packages Packages
	// Services provides the addresses and the readiness of other apps. Nil: none is known.
	Services Services
	// Networks makes the networks of copies that do not use the host's. Run runs it. Nil: simulated.
	Networks *netns.Host
	// Secrets provides the values of secrets. Nil: there are none.
	Secrets Secrets
	// Clear removes the files that an earlier app of the same name left to the copy.
	// created is the index at which the current app was declared. It is called before every
	// start except an immediate restart. Optional.
	Clear func(ctx context.Context, id workload.CopyID, created uint64) error
	// Data makes the copy's directory hold the wanted data. It is called when Clear is, and
	// before the first start on different data. Optional.
	Data func(ctx context.Context, id workload.CopyID, want topology.Data) error
	// EndOneOff has the leader end a one-off of this host. It is needed only if there are any.
	EndOneOff func(ctx context.Context, id uint64) error
	// Flush makes the files of a copy with volumes durable. Optional.
	Flush func(id workload.CopyID) error
	// Volumes provides the directories of shared volumes. Nil: there are none.
	Volumes Volumes
	// HostPath returns the bind of a mount without its Path, if the host allows and has it. ok is false
	// for an optional mount that it lacks. Nil: the host allows none.
	HostPath func(intent.Mount) (b workload.Bind, ok bool, err error)
	// Emit records an event and returns its id, or "" on failure. It is called from many
	// goroutines, also between an exit and the restart. So it may do one plain write, and
	// must not wait or wake other goroutines. announce wakes them; it is called after the
	// restart.
	Emit func(Event) (id string, announce func())
	// Starved reports whether this host is so short of CPU, memory or I/O that a check's
	// timeout should not count against the copy. Nil: never.
	Starved func() bool
	// Frozen returns the current freeze of an app. It is called before each step and must
	// not block. Nil: never frozen. See Look.
	Frozen func(app string) workload.Freeze
	Jitter func() float64 // in [0,1), for back-off; default random
	// BootClock returns the id of this boot, empty if unknown, and the uptime. The default
	// is the host's clock.
	BootClock func() (boot string, up time.Duration)
	HostBoot  string        // the boot that orders of a reboot name
	Stable    time.Duration // being ready for this long resets the back-off; default workload.DefaultStable
	// LastOutput returns the line of a copy's output that explains its exit (see
	// workload.Cause). It becomes part of a failed copy's reason. Optional.
	LastOutput func(workload.CopyID) string
	// Ingress gets the adopted processes of workload.IngressApp, which are not copies. Optional.
	Ingress func([]workload.Handle)
	Logger  *slog.Logger // default: none
}

func (c *Config) validate() error {
	var errs []error
	for what, missing := range map[string]bool{
		"Driver": c.Driver == nil, "Host": c.Host == "", "HostAddr": c.HostAddr == nil, "Dir": c.Dir == "", "Emit": c.Emit == nil,
	} {
		if missing {
			errs = append(errs, errors.New(what+" is missing"))
		}
	}
	if c.Stable < 0 {
		errs = append(errs, errors.New("Stable is negative"))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("configure copies: %w", err)
	}
	if c.Starved == nil {
		c.Starved = func() bool { return false }
	}
	if c.Frozen == nil {
		c.Frozen = func(string) workload.Freeze { return workload.Freeze{} }
	}
	if c.Clear == nil {
		c.Clear = func(context.Context, workload.CopyID, uint64) error { return nil }
	}
	if c.Data == nil {
		c.Data = func(context.Context, workload.CopyID, topology.Data) error { return nil }
	}
	if c.Volumes == nil {
		c.Volumes = noVolumes{}
	}
	if c.HostPath == nil {
		c.HostPath = noHostPaths
	}
	if c.Packages == nil {
		c.Packages = noPackages{}
	}
	if c.Services == nil {
		c.Services = noServices{}
	}
	if c.Networks == nil {
		c.Networks = netns.New(netns.Config{Simulated: true})
	}
	if c.Secrets == nil {
		c.Secrets = noSecrets{}
	}
	if c.Jitter == nil {
		c.Jitter = rand.Float64
	}
	if c.BootClock == nil {
		c.BootClock = bootclock.Read
	}
	if c.Stable == 0 {
		c.Stable = workload.DefaultStable
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Packages provides the directories that copies run from. Neither method blocks.
type Packages interface {
	// Get returns the state of the package that run names, and fetches it if needed. A run
	// without a package is ready and has no directory.
	Get(run intent.Run) packages.State
	// Changed returns a channel that is closed when a Get may answer differently.
	Changed() <-chan struct{}
}

// noPackages is a host without packages.
type noPackages struct{}

func (noPackages) Get(run intent.Run) packages.State {
	if run.Artifact == "" && run.Image == "" {
		return packages.State{Ready: true}
	}
	return packages.State{Failed: true, Why: "use artifact " + run.Artifact + run.Image + ": this host has no packages"}
}

func (noPackages) Changed() <-chan struct{} { return nil }

// Manager owns all copies of a host. Its methods may be called from any
// goroutine.
type Manager struct {
	cfg Config
	log *slog.Logger

	wake          chan struct{} // cap 1: there is something to reconcile
	freezeChanged chan struct{} // cap 1: Frozen may answer differently
	adopted       chan struct{} // closed when the driver has adopted the running copies
	wg            sync.WaitGroup
	pauses        pauseTurns
	seeding       sync.Mutex // held while a shared volume gets its source

	making sync.Mutex // held while a network is found or made; before mu

	oneOffsChanged chan struct{} // cap 1: one has begun or ended

	disk    sync.Mutex // held while a file is written; before mu, which never waits for a disk
	unsaved bool       // guarded by disk: the saved local stops are out of date

	mu        sync.Mutex
	decided   bool                              // assignments have been set
	index     uint64                            // of the assignments
	newest    uint64                            // highest generation of the copies that Run adopted
	older     sync.Once                         // logs that the assignments are older than those copies
	waiting   bool                              // the assignments are resumed and unconfirmed: no new copy starts
	confirmed bool                              // the mesh has sent or confirmed assignments
	displaced map[workload.CopyID]displacedCopy // found at adoption
	secrets   map[workload.CopyID]bool          // adopted copies that have files of secrets
	nets      map[workload.Handle]workload.Net  // of the adopted copies; read-only
	claims    map[workload.CopyID]netClaim      // the networks that copies hold
	orders    map[workload.CopyID]order         // of the current assignments
	restarts  map[workload.CopyID]bool          // asked for, not yet handed on
	local     localStops
	held      heldLeases
	ends      map[workload.CopyID]workload.End // exits of jobs, not yet handed to a runner
	runners   map[workload.CopyID]*runner
	oneOffs   map[uint64]*oneOff
	oneOffIDs map[workload.CopyID]bool // in use
	changed   chan struct{}
}

// New returns a Manager. It does nothing before Run.
func New(cfg Config) (*Manager, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Join(cfg.Dir, memoryDir), 0o700); err != nil {
		return nil, fmt.Errorf("configure copies: %w", err)
	}
	local, err := loadLocalStops(cfg.Dir, cfg.Logger)
	if err != nil {
		return nil, err
	}
	held, err := loadHeldLeases(cfg.Dir, cfg.Logger)
	if err != nil {
		return nil, err
	}
	return &Manager{
		cfg: cfg, log: cfg.Logger, local: local, held: held,
		wake:          make(chan struct{}, 1),
		freezeChanged: make(chan struct{}, 1),
		adopted:       make(chan struct{}),
		orders:        map[workload.CopyID]order{},
		claims:        map[workload.CopyID]netClaim{},
		restarts:      map[workload.CopyID]bool{},
		runners:       map[workload.CopyID]*runner{},
		changed:       make(chan struct{}),

		oneOffs: map[uint64]*oneOff{}, oneOffIDs: map[workload.CopyID]bool{}, oneOffsChanged: make(chan struct{}, 1),
	}, nil
}

// Forget removes the state in dir that refers to tokens and generations. Another mesh
// counts these from the start.
func Forget(dir string) error {
	var errs []error
	for _, name := range []string{localFile, leaseFile, memoryDir, filesDir} {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)), os.RemoveAll(filepath.Join(dir, name+durable.DamagedSuffix)))
	}
	return errors.Join(errs...)
}

// Look makes every runner and the driver read Config.Frozen again. Call it when a freeze
// changes.
func (m *Manager) Look() {
	select {
	case m.freezeChanged <- struct{}{}:
	default:
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.runners {
		r.inbox.wake()
	}
}

// signal makes Run reconcile. It never blocks.
func (m *Manager) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// Run adopts the running copies and supervises them until ctx ends. It then returns nil
// and leaves them running. It touches no copy before the first Set. It fails only if
// adoption fails, because starting a copy could then duplicate it.
func (m *Manager) Run(ctx context.Context) error {
	adopted, err := m.cfg.Driver.Adopt(ctx)
	if err != nil {
		return fmt.Errorf("adopt running copies: %w", err)
	}
	close(m.adopted)
	m.takeEnds()
	m.secrets = adoptSecrets(ctx, &m.cfg, adopted)
	adopted = m.passIngress(adopted)
	m.newest = newest(adopted)
	m.findDisplaced(adopted)
	m.nets = adoptNetworks(m.cfg.Networks, adopted)
	defer m.wg.Wait()
	m.wg.Go(func() { m.cfg.Networks.Run(ctx) })
	m.wg.Go(func() { m.endOneOffs(ctx) })
	if d, ok := m.cfg.Driver.(workload.Freezer); ok {
		m.wg.Go(func() { m.freezeDriver(ctx, d) })
	}
	for tidied := false; ; {
		if m.reconcile(ctx, adopted) {
			adopted = nil
			if !tidied && m.isConfirmed() {
				tidied = true
				m.removeStrayFiles()
				m.wg.Go(func() { m.tidy(ctx) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
		}
	}
}

// reconcile hands each runner its order and launches missing runners. It does nothing and
// returns false while the assignments are missing or outdated.
func (m *Manager) reconcile(ctx context.Context, adopted []workload.Handle) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.decided || m.outdated() {
		return false
	}
	m.takeOver(ctx, adopted)
	m.held.adopted = true
	for id, o := range m.orders {
		r := m.runners[id]
		if r == nil && m.waiting {
			continue
		}
		if r == nil {
			r = m.newRunner(id, nil, nil)
			r.end = m.takeEnd(id)
			r.view = view{version: o.target.Version, st: workload.Status{Generation: o.target.Generation, State: workload.StatePending}}
			m.launch(ctx, r)
		}
		o := m.effective(o)
		r.inbox.post(mail{order: &o, restart: m.restarts[id]})
	}
	for id, r := range m.runners {
		if _, wanted := m.orders[id]; !wanted {
			r.inbox.post(mail{})
		}
	}
	m.dropEnds()
	clear(m.restarts)
	return true
}

// launch starts a runner. It is called with mu held. From now on its copy is
// reported.
func (m *Manager) launch(ctx context.Context, r *runner) {
	m.runners[r.id] = r
	m.announce()
	m.wg.Go(func() { m.supervise(ctx, r) })
}

// retire forgets a runner that has nothing left to do, unless new work has
// come.
func (m *Manager) retire(r *runner) bool {
	// Forget first, while no other runner can own the copy. New work saves the memory
	// again.
	if err := r.memory.forget(); err != nil {
		m.log.Warn("remove supervision state", "copy", r.id.String(), "error", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if in := r.inbox.unread; in != nil && in.order != nil {
		return false
	}
	delete(m.runners, r.id)
	m.announce()
	return true
}

// Purge removes the directory, state and output of a copy that this host no longer has.
func (m *Manager) Purge(ctx context.Context, id workload.CopyID) error {
	m.mu.Lock()
	_, wanted := m.orders[id]
	_, runs := m.runners[id]
	known := m.held.adopted
	m.mu.Unlock()
	if wanted || runs || !known || len(m.writersOf(id)) > 1 {
		return fmt.Errorf("purge %s: the copy may still be placed on this host", id)
	}
	return m.cfg.Driver.Purge(ctx, id)
}
