//go:build linux

// Package data owns the data of a host's copies. It moves data between hosts, starts a copy on its own
// data or not at all, and decides which data is overwritten, kept or deleted. DESIGN.md explains the lineage.
package data

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
)

// DirName is the directory of a Keeper beside those of the apps.
const DirName = ".data"

// Config of a Keeper.
type Config struct {
	Host string // this host
	// Dir is a directory of the Keeper's own, on the file system of the copies' directories.
	// It is made when it is needed.
	Dir     string
	Dirs    workload.Dirs
	Removed *removed.Store
	// Purge is that of the driver.
	Purge func(context.Context, workload.CopyID) error
	// Earlier calls clear if a copy's directory was made for an app of its name that was declared
	// before the index created.
	Earlier func(id workload.CopyID, created uint64, clear func() error) error
	// Source returns the client and URL that fetch a transfer from another host.
	Source func(host string, id uint64) (client *http.Client, url string, err error)
	// Where asks the leader which hosts have the data of an app's copies. Known is false if
	// there is no such app.
	Where func(ctx context.Context, app string) (data []topology.CopyData, known bool, err error)
	// Mirrors configures the keeper of mirrors, apart from its Host, Dir, Owner, Changed and Logger.
	Mirrors mirrors.Config
	// Usage returns the last measurement of a copy's files.
	Usage func(workload.CopyID) Usage
	// Runs reports whether a copy runs in the generation of its placement.
	Runs func(topology.Placement) bool
	// Changed is called after a significant change of Reports, Checkpoints or Inventory.
	// It must not block.
	Changed func()
	Logger  *slog.Logger
}

// Keeper manages the data of a host's copies. Its methods may be called from any goroutine.
type Keeper struct {
	// Mirrors has the mirrors that this host holds, and restores backups. It has its own Set and Run.
	Mirrors *mirrors.Keeper

	cfg  Config
	log  *slog.Logger
	wake chan struct{} // cap 1: the assignments or a marker have changed

	unsaved  map[string]note   // by path; see noteSent. It belongs to Run
	measured map[keptDir]tally // likewise

	settling sync.Mutex // held while a copy's directory is looked at or changed; before mu
	markers  markers

	mu        sync.Mutex
	assigned  topology.HostAssignments
	heard     bool // Set was called
	pulls     map[uint64]*pull
	news      []topology.CopyCheckpoint
	inventory Inventory
}

// New returns a Keeper. It does nothing before Run.
func New(cfg Config) (*Keeper, error) {
	if cfg.Host == "" || cfg.Dir == "" || cfg.Dirs == nil || cfg.Source == nil || cfg.Where == nil || cfg.Removed == nil || cfg.Purge == nil || cfg.Earlier == nil || cfg.Usage == nil || cfg.Runs == nil || cfg.Changed == nil || cfg.Logger == nil {
		return nil, errors.New("configure data of copies: something is missing")
	}
	k := &Keeper{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), pulls: map[uint64]*pull{}, unsaved: map[string]note{},
		markers: markers{cfg: &cfg, sized: map[workload.CopyID]time.Time{}, issued: map[workload.CopyID]topology.Lineage{}},
	}
	m := cfg.Mirrors
	m.Host, m.Dir, m.Owner, m.Changed, m.Logger = cfg.Host, cfg.Dir, k, cfg.Changed, cfg.Logger
	k.Mirrors = mirrors.New(m)
	return k, nil
}

// Set replaces the current assignments.
func (k *Keeper) Set(s topology.HostAssignments) {
	s.Assignments = WithLenders(s.Assignments)
	k.mu.Lock()
	k.assigned, k.heard = s, true
	k.mu.Unlock()
	notify.Send(k.wake)
}

func (k *Keeper) current() (s topology.HostAssignments, heard bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.assigned, k.heard
}

// Run carries out the assigned transfers until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	var pulling sync.WaitGroup
	defer pulling.Wait()
	look := time.NewTicker(tidyEvery)
	defer look.Stop()
	for changed := true; ; {
		var inspect <-chan time.Time
		if s, heard := k.current(); heard {
			k.reconcile(ctx, s, &pulling)
			if k.checkpoint() || changed {
				k.takeInventory()
			}
			if slices.ContainsFunc(s.Assignments, func(a topology.Assignment) bool { return a.Data.ID != 0 }) {
				inspect = time.After(inspectEvery)
			}
		}
		changed = true
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		case <-inspect:
			changed = false
		case <-look.C:
			k.tidy(ctx)
		}
	}
}

// reconcile starts, updates and ends pulls, and puts completed data in place.
func (k *Keeper) reconcile(ctx context.Context, s topology.HostAssignments, pulling *sync.WaitGroup) {
	wanted := map[uint64]topology.TransferOrder{}
	for _, o := range s.Transfers {
		if o.To == k.cfg.Host {
			wanted[o.ID] = o
		}
	}
	k.mu.Lock()
	pulls := maps.Clone(k.pulls)
	k.mu.Unlock()
	for id, p := range pulls {
		if _, ok := wanted[id]; !ok {
			p.end()
			k.mu.Lock()
			delete(k.pulls, id)
			k.mu.Unlock()
			k.log.Info("a transfer of data is over", "copy", p.id.String(), "transfer", id)
		}
	}
	for id, o := range wanted {
		if p := pulls[id]; p != nil {
			p.update(o)
			continue
		}
		p := newPull(k, noteOf(s.Era, o), o)
		k.mu.Lock()
		k.pulls[id] = p
		k.mu.Unlock()
		pulling.Go(func() { p.run(ctx) })
	}
	k.settleAll(ctx, s)
	k.noteSent(s)
}

// checkpoint updates the markers and the result of Checkpoints, and reports whether that has changed.
func (k *Keeper) checkpoint() bool {
	k.settling.Lock()
	defer k.settling.Unlock()
	s, _ := k.current()
	news := k.markers.updateAll(s, k.has)
	k.mu.Lock()
	changed := len(news) > 0 && !slices.Equal(news, k.news)
	k.news = news
	k.mu.Unlock()
	if changed {
		k.cfg.Changed()
	}
	return changed
}

// Checkpoints returns the checkpoints that the mesh has yet to record.
func (k *Keeper) Checkpoints() []topology.CopyCheckpoint {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.news
}

// Report is the progress of a transfer to this host.
type Report struct {
	ID uint64
	topology.TransferObs
}

// Reports returns how far the transfers to this host are, by number.
func (k *Keeper) Reports() (out []Report) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(k.pulls)) {
		out = append(out, Report{id, k.pulls[id].report()})
	}
	return out
}

// Files of a Keeper in Config.Dir:
//
//	APP.N.id           the marker of a copy
//	APP.N.sent         a note: the copy is to go from here with its data, or has a mirror or backup
//	incoming/ID        the directory of a transfer.Receiver
//	incoming/ID/done   a note: all of it is there
const (
	incomingDir = "incoming"
	doneFile    = "done"
	idSuffix    = ".id"
	sentSuffix  = ".sent"

	fileFormat = 1
)

func (k *Keeper) incoming(id uint64) string {
	return filepath.Join(k.cfg.Dir, incomingDir, strconv.FormatUint(id, 10))
}

// done returns the path of the file that marks a transfer as complete.
func (k *Keeper) done(id uint64) string { return filepath.Join(k.incoming(id), doneFile) }

// brought returns the note of a transfer, and reports whether that transfer is complete here.
func (k *Keeper) brought(id workload.CopyID, transfer uint64) (n note, ok bool) {
	ok = transfer != 0 && durable.Read(k.done(transfer), fileFormat, &n) == nil && n.copy() == id
	return n, ok
}

func (c *Config) file(id workload.CopyID, suffix string) string {
	return filepath.Join(c.Dir, id.App+"."+strconv.Itoa(id.N)+suffix)
}

func (c *Config) save(path string, v any) error {
	b, err := durable.Marshal(fileFormat, v)
	if err == nil {
		err = durable.MkdirAll(c.Dir, 0o700)
	}
	if err == nil {
		err = durable.Replace(path, b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}
