//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/secretfiles"
)

// Config configures the systemd driver.
type Config struct {
	Dir  string // the agent's data_dir
	Host string // name of this host, which copies get as GANGLION_HOST
	// Keeper is the command line of the helper process that stops a singleton copy when its lease expires (keeper.Run). If
	// it is empty, singletons cannot be started.
	Keeper []string
	// Guard is the command line of pauses.RunPauseHelper, which pauses and resumes copies. If empty, no running copy can be paused.
	Guard []string
	// Launcher is the command line of container.RunLauncher, which starts copies of images. The driver appends the path of
	// the launcher's task file. If empty, no copy can run an image.
	Launcher []string
	Output   *output.Store // store for the copies' output; by default the driver opens one in Dir/output
	// Collector is the command line of an output collector (output.RunCollector), without the
	// directory. Empty: copies write to files themselves.
	Collector []string
	// InUse reports whether a running agent uses dir as its data_dir. Nil means that none does.
	InUse  func(dir string) bool
	Main   bool         // false for an additional agent on the same host; see secretfiles.CandidateSecretDirs
	Logger *slog.Logger // default: none
}

func (c *Config) validate() error {
	if !filepath.IsAbs(c.Dir) || c.Host == "" {
		return fmt.Errorf("open systemd driver: Dir %q and Host %q: want an absolute path and a name", c.Dir, c.Host)
	}
	if os.Geteuid() != 0 {
		return errors.New("open systemd driver: the agent is not root, so PID 1 takes no units from it; use driver = \"process\"")
	}
	if c.InUse == nil {
		c.InUse = func(string) bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Dir = filepath.Clean(c.Dir)
	return nil
}

// ErrClosed is returned by all methods of a closed driver.
var ErrClosed = errors.New("systemd driver is closed")

// Driver implements workload.Driver with systemd units. Only one Driver may use a data directory at a time.
type Driver struct {
	cfg        Config
	log        *slog.Logger
	tag        string // identifies this data directory in unit names
	dirs       dirs
	out        *output.Store
	ownsOutput bool
	bus        *bus
	oomLog     *program.OOMLog
	wg         sync.WaitGroup // goroutines that kill orphans, or read status updates of singleton copies
	unloading  sync.WaitGroup // goroutines that unload ended units; they need the bus

	freezer *restartPolicyManager
	secrets *secretfiles.Store

	sandboxSupport atomic.Pointer[hardening.Support]

	mu        sync.Mutex
	closed    bool
	ends      []workload.StoredExit
	displaced map[workload.CopyID]string // adopted copies that write to outdated paths, with the reason
	copies    map[workload.CopyID]*copyState
}

// copyState is the state of one copy between its starts. mu is held for the length of a
// Start or Purge, never while waiting for a copy.
type copyState struct {
	mu            sync.Mutex
	noStaleUnits  bool // the copy's units from earlier agent processes were all adopted or ended
	prep          *preparedStart
	live          *handle
	unknownStarts []string // units whose start had an unknown outcome; ended before the next start
	piped         bool     // the copy writes to pipes

	current   atomic.Pointer[handle] // the copy's current unit; health checks read it without waiting for mu
	pauseLock pauses.PauseLock       // serializes pauses with starts and stops; enter it before locking mu
}

// setCurrentUnit makes h the copy's current unit. The caller holds the copy's mutex.
func (s *copyState) setCurrentUnit(h *handle) {
	s.live = h
	s.current.Store(h)
}

// Available returns why this host cannot run copies by systemd, or nil if it can.
func Available() error {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return errors.New("systemd is not PID 1 of this host")
	}
	if os.Geteuid() != 0 {
		return errors.New("the agent is not root")
	}
	if _, err := os.Stat(pid1.Socket); err != nil {
		return fmt.Errorf("PID 1 cannot be reached: %w", err)
	}
	return nil
}

// New opens the driver. It starts nothing: the connection to PID 1 is made when
// it is first needed, and made again whenever PID 1 drops it.
func New(cfg Config) (*Driver, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := Available(); err != nil {
		return nil, fmt.Errorf("open systemd driver: %w; use driver = \"process\"", err)
	}

	d := &Driver{
		cfg: cfg, log: cfg.Logger, out: cfg.Output, tag: hashDataDirPath(cfg.Dir),
		bus: newBus(pid1.Socket, cfg.Logger), copies: map[workload.CopyID]*copyState{}, displaced: map[workload.CopyID]string{},
	}
	d.freezer = &restartPolicyManager{bus: d.bus, copyStates: d.copyStates}
	d.secrets = secretfiles.New(secretfiles.CandidateSecretDirs(cfg.Dir, cfg.Main), uidReservations{d.bus, d.tag})

	var err error
	if d.dirs, err = makeDirs(cfg.Dir); err != nil {
		return nil, fmt.Errorf("open systemd driver: %w", err)
	}
	d.trackDataLocations()

	if d.out == nil {
		d.ownsOutput = true
		out := output.Config{Dir: filepath.Join(cfg.Dir, "output"), Logger: d.log}
		if len(cfg.Collector) > 0 {
			out.StartCollector = collectorStarter{d.bus, cfg.Collector, out.Dir, d.tag}.start
		}
		if d.out, err = output.New(out); err != nil {
			return nil, fmt.Errorf("open systemd driver: %w", err)
		}
	}
	d.oomLog = program.OpenOOMLog()
	return d, nil
}

// Output returns the store with the output of copies.
func (d *Driver) Output() *output.Store { return d.out }

// StateDir implements workload.StateDirs.
func (d *Driver) StateDir(id workload.CopyID) string { return d.dirs.copyDir(id) + "/" + stateDir }

// Run limits the size of the output files until ctx ends, and then closes the driver. Copies keep running.
func (d *Driver) Run(ctx context.Context) error {
	var names sync.WaitGroup
	defer names.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	names.Go(func() { d.dirs.containers.KeepResolverFilesUpdated(ctx, d.log) })
	err := d.out.Run(ctx)
	return errors.Join(err, d.Close())
}

// Close stops the driver's goroutines, waits for them and releases its resources. Copies keep running; their exit
// channels are closed without an exit.
func (d *Driver) Close() error {
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return nil
	}
	d.closed = true
	d.mu.Unlock()

	slots := d.copyStates()
	for _, s := range slots {
		s.pauseLock.ResumeAndBlockPauses(ErrClosed)()
	}

	d.unloading.Wait()
	d.bus.close()
	for _, s := range slots {
		s.mu.Lock()
		if s.live != nil {
			s.live.release()
		}
		s.mu.Unlock()
	}

	d.wg.Wait()
	d.oomLog.Close()
	if d.ownsOutput {
		return d.out.Close()
	}
	return nil
}

func (d *Driver) copyStates() []*copyState {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Values(d.copies))
}

func (d *Driver) getOrCreateCopyState(id workload.CopyID) (*copyState, error) {
	if !id.Valid() {
		return nil, fmt.Errorf("copy %q: not a name and a number", id)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, ErrClosed
	}
	s := d.copies[id]
	if s == nil {
		s = &copyState{}
		d.copies[id] = s
	}
	return s, nil
}

// goUnlessClosed runs f on a goroutine that Close waits for. It does nothing if the driver is closed.
func (d *Driver) goUnlessClosed(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.wg.Go(f)
	}
}
