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

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/bootclock"
	"github.com/ganglion-mesh/ganglion/workload/container"
	"github.com/ganglion-mesh/ganglion/workload/output"
	"github.com/ganglion-mesh/ganglion/workload/pauses"
	"github.com/ganglion-mesh/ganglion/workload/program"
	"github.com/ganglion-mesh/ganglion/workload/removed"
	"github.com/ganglion-mesh/ganglion/workload/secretfiles"
)

// Config of the driver.
type Config struct {
	Dir       string        // the agent's data_dir; made with mode 0711
	Host      string        // GANGLION_HOST
	UIDs      UIDRange      // for new apps of a root agent; default: see privateUIDs
	Output    *output.Store // default: one of the driver's own, under Dir/output
	NoCgroups bool          // make no cgroups: groups are found by session and mark alone
	Keeper    []string      // command line of a keeper (keeper.Run), for copies under a lease; empty: there can be none
	Guard     []string      // command line of the guard of a pause (pauses.RunGuard); empty: no running copy can be paused
	// Collector is the command line of an output collector (output.RunCollector), without the
	// directory. Empty: copies write to files themselves.
	Collector []string
	// InUse reports whether an agent runs with a data_dir. Nil: none does.
	InUse  func(dir string) bool
	Main   bool         // the agent is the host's main one; see secretfiles.Roots
	Logger *slog.Logger // default: none
}

func (c *Config) validate() error {
	if !filepath.IsAbs(c.Dir) || c.Host == "" {
		return fmt.Errorf("open process driver: Dir %q and Host %q: want an absolute path and a name", c.Dir, c.Host)
	}
	if c.UIDs == (UIDRange{}) {
		uidMap, _ := os.ReadFile("/proc/self/uid_map") // without user namespaces there is none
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

// Driver implements workload.Driver. It must be the only one of its directory.
type Driver struct {
	cfg    Config
	log    *slog.Logger
	boot   string
	tag    string // names this data directory in marks and cgroups
	root   bool   // whether copies can get users of their own
	oom    bool   // whether copies must be freed of the agent's OOM score
	null   *os.File
	out    *output.Store
	ownOut bool
	dirs   dirs
	users  *users
	cg     cgroups
	exits  exitReader
	kills  *program.OOMLog

	secrets *secretfiles.Store

	// For tests alone.
	keepClass  bool   // copies inherit the agent's scheduling class
	shareTable bool   // force launchers to share the agent's descriptor table
	afterFork  func() // called between an exec and its record

	closing chan struct{}
	wg      sync.WaitGroup // launchers, watchers, sweeps

	mu        sync.Mutex
	closed    bool
	copies    map[workload.CopyID]*slot
	launchers [2]chan *launch // plain, confined; nil until first used
	checks    uint64
	over      []string                   // marks of starts that are over, to be swept
	displaced map[workload.CopyID]string // adopted copies that write elsewhere, and why
}

// slot is the state of one copy between its starts. mu is held for the length of a
// Start or Purge, never while waiting for a copy.
type slot struct {
	mu      sync.Mutex
	prep    *prepared
	live    *handle
	orphans []string                          // marks of earlier starts that may have left processes
	first   atomic.Pointer[workload.Instance] // the last start, for checks; nil: none
	gate    pauses.Gate                       // has its own lock, and is passed before mu is taken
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
		tag:       hex.EncodeToString(sum[:6]),
		root:      os.Geteuid() == 0,
		oom:       inheritsOOMScore(),
		closing:   make(chan struct{}),
		copies:    map[workload.CopyID]*slot{},
		displaced: map[workload.CopyID]string{},
		exits:     exitReader{info: true},
		kills:     program.OpenOOMLog(),
		dirs:      dirs{data: cfg.Dir, removed: removed.Open(filepath.Join(cfg.Dir, appsDir)), scratch: container.NewHost(cfg.Dir)},
		cg:        cgroups{log: cfg.Logger},
	}
	d.secrets = secretfiles.New(secretfiles.Roots(cfg.Dir, cfg.Main), secretOwners{d})
	if err := d.acquire(); err != nil {
		return nil, errors.Join(fmt.Errorf("open process driver: %w", err), d.release())
	}
	return d, nil
}

// cgroupName is the name of the group that holds the groups of the copies.
func (d *Driver) cgroupName() string { return "ganglion-" + d.tag }

func (d *Driver) acquire() (err error) {
	program.CatchIgnored()
	if err := makeDirs(d.cfg.Dir); err != nil {
		return err
	}
	if err := unix.CloseRange(3, math.MaxInt32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
		if err := closeOnExecAll(); err != nil {
			return err
		}
	}
	if d.boot, err = bootclock.ID(); err != nil {
		return err
	}
	if d.null, err = os.Open(os.DevNull); err != nil {
		return err
	}
	if d.users, err = openUsers(filepath.Join(d.cfg.Dir, privateDir, "uids.json"), d.cfg.UIDs, d.AppsDir(), d.log); err != nil {
		return err
	}
	if d.out == nil {
		d.ownOut = true
		cfg := output.Config{Dir: filepath.Join(d.cfg.Dir, "output"), Logger: d.log}
		if len(d.cfg.Collector) > 0 {
			cfg.StartCollector = output.Spawn(append(slices.Clone(d.cfg.Collector), cfg.Dir))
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

// Run bounds the output files until ctx ends and closes the driver then. Copies
// go on running.
func (d *Driver) Run(ctx context.Context) error {
	var names sync.WaitGroup
	defer names.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	names.Go(func() { d.dirs.scratch.FollowNames(ctx, d.log) })
	err := d.out.Run(ctx)
	return errors.Join(err, d.Close())
}

// Close ends the driver's goroutines, joins them and releases its resources.
// Copies keep running; their exit channels are closed without an exit.
func (d *Driver) Close() error {
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return nil
	}
	d.closed = true
	close(d.closing)
	slots := make([]*slot, 0, len(d.copies))
	for _, s := range d.copies {
		slots = append(slots, s)
	}
	d.mu.Unlock()
	for _, s := range slots {
		s.gate.Interrupt(ErrClosed)()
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
	d.cg.removeBase()
	return d.release()
}

func (d *Driver) release() error {
	d.kills.Close()
	var errs []error
	if d.null != nil {
		errs = append(errs, d.null.Close())
	}
	if d.ownOut && d.out != nil {
		errs = append(errs, d.out.Close())
	}
	return errors.Join(errs...)
}

// ErrClosed is returned by all methods of a closed driver.
var ErrClosed = errors.New("process driver is closed")

func (d *Driver) slot(id workload.CopyID) (*slot, error) {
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
		s = &slot{}
		d.copies[id] = s
	}
	return s, nil
}

// spawn runs f on a goroutine that Close joins. It reports whether it did: a
// closed driver starts nothing.
func (d *Driver) spawn(f func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return false
	}
	d.wg.Go(f)
	return true
}
