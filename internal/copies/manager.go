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
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Config configures a Manager.
type Config struct {
	Driver   workload.Driver
	Host     string        // this host's name
	HostAddr func() string // the current address at which other hosts reach this host
	Dir      string        // existing directory for state that must survive a restart
	// Packages provides the directories that copies run from. Nil: there are none.
	Packages Packages
	// PackageGrants lets the users of copies read their packages. It is needed if Packages is set.
	PackageGrants PackageGrants
	// Services provides the addresses and the readiness of other apps. Nil: none is known.
	Services Services
	// Networks creates the network namespaces of copies that do not use the host's network. The Manager calls its Run
	// method. If it is nil, the namespaces are simulated.
	Networks *netns.Manager
	// Secrets provides the values of secrets. Nil: there are none.
	Secrets Secrets
	// SaveMasks writes the masks of new secret values to the disk, where the collector of output finds them. It is called
	// before a copy gets a value. Optional.
	SaveMasks func() error
	// Clear empties a copy's directory if its files belong to a deleted app of the same name. The last argument identifies
	// the current app, by the Raft index of its creation. Clear is optional. It is called before every start except an
	// immediate restart.
	Clear func(ctx context.Context, id workload.CopyID, created uint64) error
	// Data puts the data that the mesh has assigned to a copy into the copy's directory. It is called before every start,
	// except an immediate restart on unchanged data. Optional.
	Data func(ctx context.Context, id workload.CopyID, want state.Data) error
	// EndOneOff asks the leader to end a one-off command of this host. It is needed only if there are one-offs.
	EndOneOff func(ctx context.Context, id uint64) error
	// Flush makes the files of a copy with volumes durable. Optional.
	Flush func(id workload.CopyID) error
	// HasFiles checks the directory of a copy without volumes for files, so that the host's next report has the result. Optional.
	HasFiles func(id workload.CopyID) bool
	// Volumes provides the directories of shared volumes. Nil: there are none.
	Volumes Volumes
	// HostPath returns the bind mount for a path of the host, if the host allows that path and has it. The caller fills in
	// the mount's Path. ok is false for an optional path that the host lacks. If HostPath is nil, the host allows no paths.
	HostPath func(intent.Mount) (b workload.Bind, ok bool, err error)
	// DescribeHostWait says for which entry of an app's wait_for a start must wait, or returns "". Nil: for none.
	DescribeHostWait func(ctx context.Context, entries []string) string
	// Emit records an event and returns its id, or "" on failure. It is called from many goroutines, including between a
	// copy's exit and its restart. To keep restarts fast, it may do only one write without a flush, and must not wait or
	// wake other goroutines. The returned function wakes the event's subscribers; it is called after the restart.
	Emit func(Event) (id string, announce func())
	// Dial replaces TCP for the probes of copies. Optional.
	Dial func(ctx context.Context, port string) (net.Conn, error)
	// Starved reports whether this host is so short of CPU, memory or I/O that a check's
	// timeout should not count against the copy. Nil: never.
	Starved func() bool
	// Frozen returns the freeze that currently applies to an app. It is called before each supervision step and must not
	// block. If it is nil, no app is frozen. Call Manager.NotifyFreezeChanged when a freeze changes.
	Frozen func(app string) workload.Freeze
	Jitter func() float64 // returns a value in [0,1) to vary the back-off; default: random
	// BootClock returns the id of this boot, empty if unknown, and the uptime. The default
	// is the host's clock.
	BootClock func() (boot string, up time.Duration)
	HostBoot  string        // id of the current boot; shows whether a requested reboot has happened yet
	Stable    time.Duration // being ready for this long resets the back-off; default workload.DefaultStable
	// LastOutput returns the line of a copy's output that explains its exit (see
	// workload.FindExitCauseInOutput). It becomes part of a failed copy's reason. Optional.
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
		c.Data = func(context.Context, workload.CopyID, state.Data) error { return nil }
	}
	if c.Volumes == nil {
		c.Volumes = noVolumes{}
	}
	if c.HostPath == nil {
		c.HostPath = refuseHostPath
	}
	if c.Packages == nil {
		c.Packages = noPackages{}
	}
	if c.PackageGrants == nil {
		c.PackageGrants = noGrants{}
	}
	if c.SaveMasks == nil {
		c.SaveMasks = func() error { return nil }
	}
	if c.Services == nil {
		c.Services = emptyServiceDirectory{}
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
	// Get returns the download state of the artifact or image that an app runs, and starts the download if needed. For an
	// app that needs neither, the state is ready and has no directory.
	Get(run intent.Run) packages.State
	// Changed returns a channel that is closed when a Get may answer differently.
	Changed() <-chan struct{}
}

// noPackages is the Packages of a host that has no artifacts or images.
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

	wake          chan struct{} // signalled when there is something to reconcile; capacity 1
	freezeChanged chan struct{} // signalled when the result of Config.Frozen may have changed; capacity 1
	adopted       chan struct{} // closed when the driver has adopted the running copies
	wg            sync.WaitGroup
	pauses        pauseLocks
	seedMu        sync.Mutex // held while a shared volume is filled from its source

	changedFilesMu sync.Mutex // held while changed files are saved for a move, or restored; locked before mu

	networkMu sync.Mutex // held while a copy's network is looked up or created; locked before mu

	exitRules atomic.Pointer[func(app string) bool] // see SetExitRules

	oneOffsChanged chan struct{} // signalled when a one-off command is assigned or has ended; capacity 1

	diskMu       sync.Mutex // held while a file is written; locked before mu, which is never held during disk I/O
	stopsUnsaved bool       // the list of locally stopped copies has unsaved changes; guarded by diskMu

	mu              sync.Mutex
	hasAssignments  bool      // assignments have been set
	index           uint64    // Raft index of the current assignments
	newestAdopted   uint64    // highest generation of the copies that Run adopted
	logOutdatedOnce sync.Once // logs only once that the assignments are older than the adopted copies
	// awaitingConfirmation is true while the assignments come from disk and the leader has not confirmed them yet. No new
	// copy starts during that time.
	awaitingConfirmation bool
	confirmed            bool                                 // the mesh has sent or confirmed assignments
	displaced            map[workload.CopyID]copyOnOldDataDir // adopted copies that still write to a moved or replaced data_dir
	secrets              map[workload.CopyID]bool             // adopted copies that have files of secrets, or a reserved user
	nets                 map[workload.Handle]workload.Net     // the network of each adopted copy; read-only
	networksInUse        map[workload.CopyID]netClaim         // the networks that copies hold
	assignments          map[workload.CopyID]copyAssignment   // the desired state of each copy that is assigned to this host
	restarts             map[workload.CopyID]bool             // requested restarts that are not yet passed to the runners
	localStops           locallyStoppedCopies
	leases               heldLeases
	missedExits          map[workload.CopyID]workload.StoredExit // exits of jobs, not yet handed to a runner
	runners              map[workload.CopyID]*runner
	oneOffs              map[uint64]*assignedOneOff
	oneOffIDs            map[workload.CopyID]bool // ids of temporary copies, which run one-off commands or proofs
	oneOffWriters        oneOffWriters
	changed              chan struct{}
}

// New returns a Manager. It does nothing before Run.
func New(cfg Config) (*Manager, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Join(cfg.Dir, restartStateDir), 0o700); err != nil {
		return nil, fmt.Errorf("configure copies: %w", err)
	}
	local, err := loadLocallyStoppedCopies(cfg.Dir, cfg.Logger)
	if err != nil {
		return nil, err
	}
	held, err := loadHeldLeases(cfg.Dir, cfg.Logger)
	if err != nil {
		return nil, err
	}
	return &Manager{
		cfg: cfg, log: cfg.Logger, localStops: local, leases: held,
		wake:          make(chan struct{}, 1),
		freezeChanged: make(chan struct{}, 1),
		adopted:       make(chan struct{}),
		assignments:   map[workload.CopyID]copyAssignment{},
		networksInUse: map[workload.CopyID]netClaim{},
		restarts:      map[workload.CopyID]bool{},
		runners:       map[workload.CopyID]*runner{},
		changed:       make(chan struct{}),

		oneOffs: map[uint64]*assignedOneOff{}, oneOffIDs: map[workload.CopyID]bool{}, oneOffsChanged: make(chan struct{}, 1),
		oneOffWriters: oneOffWriters{dirs: map[workload.CopyID][]workload.CopyID{}, starts: map[workload.CopyID]uint64{}},
	}, nil
}

// RemoveSavedState removes the state in dir that refers to lease tokens and generations. Call it before joining another mesh, in which
// these numbers start over.
func RemoveSavedState(dir string) error {
	var errs []error
	for _, name := range []string{localFile, leaseFile, restartStateDir, filesDir} {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)), os.RemoveAll(filepath.Join(dir, name+durable.DamagedSuffix)))
	}
	return errors.Join(errs...)
}

// NotifyFreezeChanged makes the driver, and the runner (supervising goroutine) of every copy, read Config.Frozen again. Call it when a
// freeze changes.
func (m *Manager) NotifyFreezeChanged() {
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

// triggerReconcile makes Run reconcile. It never blocks.
func (m *Manager) triggerReconcile() {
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
	dropped := m.cfg.scratchStore().ListDropped() // before any runner drops files of its own
	m.loadMissedExits()
	m.secrets = adoptSecrets(ctx, &m.cfg, adopted)
	adopted = m.handOverIngressProcesses(adopted)
	m.adoptPackageGrants(ctx, adopted)
	m.newestAdopted = newestGeneration(adopted)
	m.findCopiesOnOldDataDir(adopted)
	m.nets = adoptNetworks(m.cfg.Networks, adopted)

	defer m.wg.Wait()
	m.wg.Go(func() { m.cfg.Networks.Run(ctx) })
	m.wg.Go(func() { m.endFinishedOneOffsLoop(ctx) })
	if d, ok := m.cfg.Driver.(workload.Freezer); ok {
		m.wg.Go(func() { m.syncFreezeToDriver(ctx, d) })
	}

	for tidied := false; ; {
		if m.reconcile(ctx, adopted) {
			adopted = nil
			if !tidied && m.areAssignmentsConfirmed() {
				tidied = true
				m.removeStrayFiles()
				m.dropStrayScratchFiles(dropped)
				m.wg.Go(func() { m.cleanUpAfterAdoption(ctx) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
		}
	}
}

// reconcile sends each runner the desired state of its copy, and launches runners for new copies. It does nothing and
// returns false while the assignments are missing or outdated.
func (m *Manager) reconcile(ctx context.Context, adopted []workload.Handle) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.hasAssignments || m.assignmentsOutdated() {
		return false
	}

	m.superviseAdoptedCopies(ctx, adopted)
	m.leases.adopted = true
	for id, assigned := range m.assignments {
		r := m.runners[id]
		if r == nil && m.awaitingConfirmation {
			continue
		}
		if r == nil {
			r = m.newRunner(id, nil, nil)
			r.missedExit = m.takeMissedExit(id)
			r.published = publishedRunnerState{
				version: assigned.target.Version, st: workload.Status{Generation: assigned.target.Generation, State: workload.StatePending},
			}
			m.launchRunner(ctx, r)
		}
		assigned := m.effectiveAssignment(assigned)
		r.inbox.post(assignmentUpdate{assignment: &assigned, restart: m.restarts[id]})
	}

	for id, r := range m.runners {
		if _, wanted := m.assignments[id]; !wanted {
			r.inbox.post(assignmentUpdate{})
		}
	}
	m.dropMissedExits()
	clear(m.restarts)
	return true
}

// launchRunner starts a runner. It is called with mu held. From now on its copy is
// reported.
func (m *Manager) launchRunner(ctx context.Context, r *runner) {
	m.runners[r.id] = r
	m.notifyChanged()
	m.wg.Go(func() { m.supervise(ctx, r) })
}

// retireRunner unregisters the runner of a removed copy. If the copy has been assigned to this host again in the meantime,
// it keeps the runner and returns false.
func (m *Manager) retireRunner(r *runner) bool {
	// Delete the saved state while this runner is still registered, so that a successor's state cannot be deleted by
	// mistake. If this runner is kept after all, it saves its state again.
	if err := r.store.remove(); err != nil {
		m.log.Warn("remove supervision state", "copy", r.id.String(), "error", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if update := r.inbox.unread; update != nil && update.assignment != nil {
		return false
	}
	delete(m.runners, r.id)
	m.notifyChanged()
	return true
}

// Purge removes the directory, state and output of a copy that this host no longer has.
func (m *Manager) Purge(ctx context.Context, id workload.CopyID) error {
	m.mu.Lock()
	_, wanted := m.assignments[id]
	_, runs := m.runners[id]
	known := m.leases.adopted
	m.mu.Unlock()
	if wanted || runs || !known || len(m.copiesWritingToDirOf(id)) > 1 {
		return fmt.Errorf("purge %s: the copy may still be placed on this host", id)
	}
	return m.cfg.Driver.Purge(ctx, id)
}
