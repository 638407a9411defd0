//go:build linux

// Package mirrors keeps the mirrors that a host holds, serves those of its own copies, and has
// restic back up mirrors and copies, as the host's assignments order it. DESIGN.md has the states on disk.
package mirrors

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/restic"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// Owner decides what becomes of the data on this host. Package agent/data implements it.
type Owner interface {
	// Source returns the directory of a local copy, if that holds the wanted data. mirror is the
	// state that the holder has.
	Source(id workload.CopyID, want topology.Data, mirror topology.Lineage) (Source, error)
	// Advance returns a new name for the present state of that data.
	Advance(id workload.CopyID, want topology.Data) (topology.Lineage, error)
	// Overwrites reports whether the arriving data may replace a mirror.
	Overwrites(o topology.MirrorOrder, held transfer.MirrorState, arriving topology.Lineage) bool
	// SetMirrorAside moves the tree of a mirror to removed/.
	SetMirrorAside(id workload.CopyID, tree string, st transfer.MirrorState) error
	// Promised reports whether a copy is to start on the files of a mirror.
	Promised(id workload.CopyID, mirror uint64) bool
	// NoRoom explains a lack of room on this host.
	NoRoom(*transfer.RoomError) string
}

// Source is the data of a local copy.
type Source struct {
	Dir     string
	Lineage topology.Lineage
	Serial  uint64 // of its checkpoint, for leaders of earlier releases
	Bytes   int64  // as last measured; 0: not known
}

// Config of a Keeper.
type Config struct {
	Host, Mesh string
	// Dir is a directory on the file system of the copies' directories. It is made when it is needed.
	Dir   string
	Owner Owner
	// Home returns the client and URL that fetch a round from the home of a mirror.
	Home func(topology.MirrorOrder) (client *http.Client, url string, err error)
	// Pause is transfer.Capture.Pause for a local copy.
	Pause func(ctx context.Context, id workload.CopyID, limit time.Duration) (workload.Pause, error)
	// Ready reports whether a local copy is ready, and Dump writes the output of a command beside it to w.
	Ready func(workload.CopyID) bool
	Dump  func(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error
	// Repository returns the repository of a target, with its secrets.
	Repository func(context.Context, topology.TargetOrder) (restic.Repository, error)
	// Changed is called after a significant change of Reports. It must not block.
	Changed func()
	Logger  *slog.Logger
}

// Keeper manages the mirrors of a host. Its methods may be called from any goroutine.
type Keeper struct {
	cfg  Config
	wake chan struct{} // cap 1: the assignments have changed

	moving sync.Mutex // held while the directory of a mirror is taken or set aside; before mu

	mu       sync.Mutex
	assigned topology.HostAssignments
	heard    bool // Set was called
	holders  map[name]*holder
	homes    map[topology.CopyKey]*home
	senders  map[string]sender // by senderName
	rests    map[topology.CopyKey]rest
	turns    map[string]chan struct{} // by target
}

// name identifies a mirror on its holder.
type name struct {
	copy workload.CopyID
	id   uint64 // topology.Holder.ID
}

func nameOf(o topology.MirrorOrder) name { return name{workload.CopyID(o.Copy), o.Holder.ID} }

func (n name) String() string { return fmt.Sprintf("%s.%d.%d", n.copy.App, n.copy.N, n.id) }

func parseName(s string) (n name, ok bool) {
	app, numbers, _ := strings.Cut(s, ".")
	n.copy.App = app
	_, err := fmt.Sscanf(numbers, "%d.%d", &n.copy.N, &n.id)
	return n, err == nil && n.String() == s
}

// Directories in Config.Dir.
const (
	heldDir = "mirrors" // APP.N.ID: a transfer.Mirror
	sentDir = "senders" // APP.N.ID.HOLDER: the work of a transfer.Sender
	homeDir = "backups" // APP.N.json: the backupRecord of a home
)

// sweepAgain is the wait after a directory could not be removed yet.
const sweepAgain = 20 * time.Second

// New returns a Keeper. It does nothing before Run.
func New(cfg Config) *Keeper {
	return &Keeper{cfg: cfg, wake: make(chan struct{}, 1), turns: map[string]chan struct{}{}, holders: map[name]*holder{}, homes: map[topology.CopyKey]*home{}, senders: map[string]sender{}}
}

func (k *Keeper) dir(n name) string { return filepath.Join(k.cfg.Dir, heldDir, n.String()) }

// Set replaces the current assignments. A host that is being removed gives its mirrors up.
func (k *Keeper) Set(s topology.HostAssignments) {
	if s.Removing && s.Drain == topology.DrainDrained {
		s.Mirrors, s.Backups = nil, nil
	}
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

// turnAt returns the channel of cap 1 that is held while a backup to a target runs. Targets do not
// share one, because a storage may stall.
func (k *Keeper) turnAt(target string) chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.turns[target] == nil {
		k.turns[target] = make(chan struct{}, 1)
	}
	return k.turns[target]
}

// Run keeps the ordered mirrors until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	defer k.reconcile(ctx, topology.HostAssignments{})
	for {
		var again <-chan time.Time
		if s, heard := k.current(); heard {
			k.reconcile(ctx, s)
			if err := k.sweep(s); err != nil {
				k.cfg.Logger.Debug("remove a mirror that is no longer ordered", "error", err)
				again = time.After(sweepAgain)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		case <-again:
		}
	}
}

// reconcile starts, updates and ends holders and homes.
func (k *Keeper) reconcile(ctx context.Context, s topology.HostAssignments) {
	k.reconcileHomes(ctx, s.Backups)
	ended := k.all()
	for _, o := range s.Mirrors {
		n := nameOf(o)
		if o.Holder.Host != k.cfg.Host {
			continue
		}
		if h := ended[n]; h != nil {
			delete(ended, n)
			h.update(o)
			continue
		}
		h := startHolder(ctx, k, o)
		k.mu.Lock()
		k.holders[n] = h
		k.mu.Unlock()
	}
	for n, h := range ended {
		h.end()
		k.mu.Lock()
		delete(k.holders, n)
		k.mu.Unlock()
	}
}

func (k *Keeper) all() map[name]*holder {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.holders)
}

var errPromised = errors.New("a copy is to start on it")

// sweep removes the directories that s does not name. A mirror goes to removed/, because it may be
// all that is left of a copy's data.
func (k *Keeper) sweep(s topology.HostAssignments) (err error) {
	k.moving.Lock()
	defer k.moving.Unlock()
	sent, _ := os.ReadDir(filepath.Join(k.cfg.Dir, sentDir)) // there may be none
	for _, e := range sent {
		if !slices.ContainsFunc(s.Mirrors, func(o topology.MirrorOrder) bool { return o.Home == k.cfg.Host && senderName(o) == e.Name() }) {
			k.closeSender(e.Name())
			err = errors.Join(err, os.RemoveAll(filepath.Join(k.cfg.Dir, sentDir, e.Name())))
		}
	}
	records, _ := os.ReadDir(filepath.Join(k.cfg.Dir, homeDir))
	for _, e := range records {
		if !slices.ContainsFunc(s.Backups, func(o topology.BackupOrder) bool { return strings.HasPrefix(e.Name(), recordName(o.Copy)) }) {
			err = errors.Join(err, os.Remove(filepath.Join(k.cfg.Dir, homeDir, e.Name())))
		}
	}
	held, _ := os.ReadDir(filepath.Join(k.cfg.Dir, heldDir))
	for _, e := range held {
		n, ok := parseName(e.Name())
		switch {
		case !ok, slices.ContainsFunc(s.Mirrors, func(o topology.MirrorOrder) bool { return o.Holder.Host == k.cfg.Host && nameOf(o) == n }):
		case k.cfg.Owner.Promised(n.copy, n.id):
			err = errors.Join(err, errPromised)
		default:
			err = errors.Join(err, k.setAside(n))
		}
	}
	return err
}

// setAside gives a whole mirror to the owner, and deletes the rest.
func (k *Keeper) setAside(n name) error {
	return k.surrender(context.Background(), n, func(tree string, st transfer.MirrorState) error { return k.cfg.Owner.SetMirrorAside(n.copy, tree, st) })
}

// surrender calls take if a mirror that no holder uses is whole, and then deletes its directory.
func (k *Keeper) surrender(ctx context.Context, n name, take func(tree string, st transfer.MirrorState) error) error {
	m, err := transfer.OpenMirror(transfer.MirrorConfig{Dir: k.dir(n)})
	if err != nil {
		return err
	}
	if err := errors.Join(m.Surrender(ctx, take), m.Close()); err != nil {
		return err
	}
	return transfer.Remove(k.dir(n))
}

// Clear gives up all mirrors, for a host that is being removed.
func (k *Keeper) Clear() error {
	for _, h := range k.all() {
		h.end()
	}
	return k.sweep(topology.HostAssignments{})
}

// Reports returns the state of the mirrors that this host holds, in the order of its assignments.
func (k *Keeper) Reports() (list []topology.MirrorObs) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, o := range k.assigned.Mirrors {
		if h := k.holders[nameOf(o)]; h != nil && o.Holder.Host == k.cfg.Host {
			list = append(list, h.report())
		}
	}
	return list
}
