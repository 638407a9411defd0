//go:build linux

package process

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
	"github.com/ganglion-mesh/ganglion/internal/workload/secretfiles"
)

// Config configures the process driver.
type Config struct {
	Dir       string        // the agent's data_dir; made with mode 0711
	Host      string        // name of this host, which copies get as GANGLION_HOST
	UIDs      UIDRange      // uids that a root agent assigns to new apps; default: see privateUIDs
	Output    *output.Store // store for the copies' output; by default the driver opens one in Dir/output
	NoCgroups bool          // make no cgroups; find a copy's processes by session and NonceVar
	// Keeper is the command line of the helper process that stops a singleton copy when its lease expires (keeper.Run). If
	// it is empty, singletons cannot be started.
	Keeper []string
	// Guard is the command line of pauses.RunPauseHelper, which pauses and resumes copies. If empty, no running copy can be paused.
	Guard []string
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
		return fmt.Errorf("open process driver: Dir %q and Host %q: want an absolute path and a name", c.Dir, c.Host)
	}
	if c.UIDs == (UIDRange{}) {
		uidMap, _ := os.ReadFile("/proc/self/uid_map") // the file is missing on kernels without user namespaces
		c.UIDs = defaultUIDs(string(uidMap))
	}
	if c.UIDs.First == 0 || c.UIDs.Last < c.UIDs.First {
		return fmt.Errorf("open process driver: UIDs %d–%d: want a range above 0", c.UIDs.First, c.UIDs.Last)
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

// Driver implements workload.Driver by fork and exec. Only one Driver may use a data directory at a time.
type Driver struct {
	cfg          Config
	log          *slog.Logger
	bootID       string
	tag          string // hash of data_dir; identifies this agent in cgroup names and NonceVar values
	isRoot       bool   // the agent is root, so copies can get users of their own
	oomProtected bool   // the agent is protected from the OOM killer, and copies must not inherit that
	null         *os.File
	out          *output.Store
	ownsOutput   bool
	dirs         dirs
	users        *privateUsers
	cg           cgroups
	exits        exitReader
	scanner      processScanner
	oomLog       *program.OOMLog

	secrets *secretfiles.Store

	// Only tests set these fields.
	keepClass  bool   // copies inherit the agent's scheduling class
	shareTable bool   // force launchers to share the agent's descriptor table
	afterFork  func() // called after a copy's exec, before its run record is written

	closing chan struct{}
	wg      sync.WaitGroup // goroutines that launch copies, watch for exits and kill leftover processes

	mu            sync.Mutex
	closed        bool
	copies        map[workload.CopyID]*copyState
	launchers     [2]chan *launchRequest // queues of the unconfined and the confined launcher thread; nil until first used
	checks        uint64
	noncesToSweep []string                   // NonceVar values of ended runs, whose leftover processes must still be killed
	displaced     map[workload.CopyID]string // adopted copies that write to outdated paths, with the reason
}

// copyState is the state of one copy between its starts. mu is held for the length of a
// Start or Purge, never while waiting for a copy.
type copyState struct {
	mu        sync.Mutex
	prep      *preparedStart
	live      *handle
	orphans   []string                          // NonceVar values of earlier starts that may have left processes behind
	latest    atomic.Pointer[workload.Instance] // the copy's latest instance, or nil; health checks read it without mu
	pauseLock pauses.PauseLock                  // serializes pauses with starts and stops; enter it before locking mu
}

// New opens the driver. It starts nothing. As a side effect on the whole
// process, descriptors that the agent inherited above 2 become close-on-exec, so
// that no copy gets them.
func New(cfg Config) (*Driver, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(cfg.Dir))
	d := &Driver{
		cfg: cfg, log: cfg.Logger, out: cfg.Output,
		tag:          hex.EncodeToString(sum[:6]),
		isRoot:       os.Geteuid() == 0,
		oomProtected: agentIsOOMProtected(),
		scanner:      processScanner{read: readProcessTable},
		closing:      make(chan struct{}),
		copies:       map[workload.CopyID]*copyState{},
		displaced:    map[workload.CopyID]string{},
		exits:        exitReader{usePidfdInfo: true},
		oomLog:       program.OpenOOMLog(),
		dirs:         dirs{data: cfg.Dir, removed: removed.Open(filepath.Join(cfg.Dir, appsDir)), containers: container.NewHost(cfg.Dir)},
		cg:           cgroups{log: cfg.Logger},
	}
	d.secrets = secretfiles.New(secretfiles.CandidateSecretDirs(cfg.Dir, cfg.Main), secretOwners{d})
	if err := d.openResources(); err != nil {
		return nil, errors.Join(fmt.Errorf("open process driver: %w", err), d.closeResources())
	}
	return d, nil
}

// cgroupName returns the name of the parent cgroup of all copies.
func (d *Driver) cgroupName() string { return "ganglion-" + d.tag }

func (d *Driver) openResources() (err error) {
	program.CatchIgnoredSignals()
	if err := makeDirs(d.cfg.Dir); err != nil {
		return err
	}
	if err := unix.CloseRange(3, math.MaxInt32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
		if err := closeOnExecAll(); err != nil {
			return err
		}
	}

	if d.bootID, err = bootclock.ID(); err != nil {
		return err
	}
	if d.null, err = os.Open(os.DevNull); err != nil {
		return err
	}
	if d.users, err = loadAppUIDs(filepath.Join(d.cfg.Dir, privateDir, "uids.json"), d.cfg.UIDs, d.AppsDir(), d.log); err != nil {
		return err
	}

	if d.out == nil {
		d.ownsOutput = true
		cfg := output.Config{Dir: filepath.Join(d.cfg.Dir, "output"), Logger: d.log}
		if len(d.cfg.Collector) > 0 {
			cfg.StartCollector = output.NewCollectorStarter(append(slices.Clone(d.cfg.Collector), cfg.Dir))
		}
		if d.out, err = output.New(cfg); err != nil {
			return err
		}
	}

	if !d.cfg.NoCgroups {
		d.cg = findCgroups(d.cgroupName(), d.log)
	}
	return nil
}

// Output returns the store with the output of copies.
func (d *Driver) Output() *output.Store { return d.out }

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
	close(d.closing)
	slots := make([]*copyState, 0, len(d.copies))
	for _, s := range d.copies {
		slots = append(slots, s)
	}
	d.mu.Unlock()

	for _, s := range slots {
		s.pauseLock.ResumeAndBlockPauses(ErrClosed)()
		s.mu.Lock()
		if s.live != nil {
			s.live.release()
		}
		s.mu.Unlock()
	}
	d.wg.Wait()

	for _, s := range slots {
		s.mu.Lock()
		s.prep.close()
		s.prep = nil
		s.mu.Unlock()
	}
	d.cg.removeEmptyCgroups()
	return d.closeResources()
}

func (d *Driver) closeResources() error {
	d.oomLog.Close()
	var errs []error
	if d.null != nil {
		errs = append(errs, d.null.Close())
	}
	if d.ownsOutput && d.out != nil {
		errs = append(errs, d.out.Close())
	}
	return errors.Join(errs...)
}

// ErrClosed is returned by all methods of a closed driver.
var ErrClosed = errors.New("process driver is closed")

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

// goUnlessClosed runs f on a goroutine that Close waits for. If the driver is closed, it starts nothing and returns false.
func (d *Driver) goUnlessClosed(f func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return false
	}
	d.wg.Go(f)
	return true
}
