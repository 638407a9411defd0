//go:build linux

package netns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// Config configures a Host.
type Config struct {
	Dir string // directory of the bind mounts (pins) that keep namespaces alive; see func Dir
	// ForPID1 makes the namespace mounts visible to systemd (PID 1). Set it if the agent or its copies run as systemd units.
	ForPID1   bool
	Simulated bool         // only allocate addresses; create nothing in the kernel
	Logger    *slog.Logger // default: none
}

// Host makes, adopts and deletes the network namespaces of one agent's copies. It is safe for concurrent use.
type Host struct {
	cfg  Config
	wake chan struct{} // signalled when there is a network to delete

	deleting sync.Mutex // held while networks are deleted; taken before mu

	mu       sync.Mutex
	addrs    addressPool
	released []workload.Net // networks that wait for deletion; their addresses are still reserved
}

// New returns a Host. It creates nothing.
func New(cfg Config) *Host {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Host{cfg: cfg, wake: make(chan struct{}, 1)}
}

// Run deletes released networks until ctx ends. That takes tens of milliseconds each, for which no
// copy should wait.
func (h *Host) Run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-h.wake:
		case <-ctx.Done():
		}
		h.deleteReleased()
	}
}

func (h *Host) deleteReleased() {
	h.deleting.Lock()
	defer h.deleting.Unlock()
	h.mu.Lock()
	list := h.released
	h.released = nil
	h.mu.Unlock()

	if !h.cfg.Simulated {
		if err := deleteNetworks(list, h.cfg.ForPID1); err != nil {
			h.cfg.Logger.Warn("remove the networks of copies", "error", err)
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	for _, n := range list {
		h.addrs.free(n.Addr, time.Now())
	}
}

// Adopt returns the network of each running copy, or the zero Net for one on the host's network.
// It releases all other networks of earlier agents. Call it once, before Make.
func (h *Host) Adopt(running []workload.Instance) []workload.Net {
	var pins []workload.Net
	if !h.cfg.Simulated {
		var err error
		if pins, err = listMountedNamespaces(h.cfg.Dir); err != nil {
			h.cfg.Logger.Warn("list the networks of copies", "error", err)
		}
	}

	nets := make([]workload.Net, len(running))
	for i, inst := range running {
		nets[i] = h.adopt(inst, pins)
	}

	h.mu.Lock()
	for _, n := range slices.Concat(nets, pins) {
		h.addrs.markUsed(n.Addr)
	}
	h.mu.Unlock()
	for _, n := range pins {
		if !slices.Contains(nets, n) {
			h.Release(n)
		}
	}
	return nets
}

// adopt returns the network of one running copy. The bind mount of its namespace may have vanished when the previous agent
// exited; adopt then mounts it again.
func (h *Host) adopt(inst workload.Instance, pins []workload.Net) workload.Net {
	ofProcess := "/proc/" + strconv.Itoa(inst.Pid) + "/ns/net"
	c := inst.Spec.Container
	if c == nil || c.Net.Namespace == "" { // the copy's record may be lost, so search by its process's namespace
		if i := slices.IndexFunc(pins, func(n workload.Net) bool { return program.SameFile(n.Namespace, ofProcess) }); i >= 0 {
			return pins[i]
		}
		return workload.Net{}
	}
	if h.cfg.Simulated || Pinned(c.Net) {
		return c.Net
	}

	// The pid may belong to a helper process that starts or supervises the copy, and helpers run in the host's network
	// namespace. So mount the process's namespace only if it differs from the host's.
	if ns, err := os.Open(ofProcess); err == nil {
		defer ns.Close()
		if !program.SameFile("/proc/self/fd/"+strconv.Itoa(int(ns.Fd())), "/proc/self/ns/net") {
			if err := pinNamespace(ns, c.Net, h.cfg.ForPID1); err != nil {
				h.cfg.Logger.Warn("pin the network of a running copy", "copy", inst.Spec.ID.String(), "error", err)
			}
		}
	}
	return c.Net
}

// Make creates a network namespace for a version of a copy. If the subnet has an address block, the copy gets an address
// from it. Make returns a FullError if the block has no free address.
func (h *Host) Make(id workload.CopyID, version string, at Place) (workload.Net, error) {
	for {
		var n workload.Net
		if at.Block.IsValid() {
			take := func() (err error) {
				h.mu.Lock()
				defer h.mu.Unlock()
				n.Addr, err = h.addrs.allocate(at.Block, id.String()+" "+version, time.Now())
				return err
			}
			if take() != nil {
				h.deleteReleased()
				if err := take(); err != nil {
					return workload.Net{}, err
				}
			}
		}

		if n.Namespace = filepath.Join(h.cfg.Dir, namespaceFileName(id, n.Addr)); h.cfg.Simulated {
			return n, nil
		}
		err := createNetwork(n, at, h.cfg.ForPID1)
		if err == nil {
			return n, nil
		}
		if !errors.Is(err, errNameTaken) {
			h.Release(n)
			return workload.Net{}, fmt.Errorf("make the copy's network: %w", err)
		}
		if err := unpinNamespace(n, h.cfg.ForPID1); err != nil { // another link has the name: keep the address reserved, and try the next
			return workload.Net{}, fmt.Errorf("make the copy's network: %w", err)
		}
	}
}

// Usable reports whether a copy can start in n. It costs one system call.
func (h *Host) Usable(n workload.Net) bool { return h.cfg.Simulated || Pinned(n) }

// ErrNoLink is returned for a network whose veth somebody has deleted.
var ErrNoLink = errors.New("its link on the host is gone")

// Regroup moves the host's end of n's veth into the given device group, unless it is there already.
func (h *Host) Regroup(n workload.Net, group uint32) error {
	if h.cfg.Simulated {
		return nil
	}
	link, err := hostVethOf(n)
	switch {
	case err != nil:
		return err
	case link == nil:
		return ErrNoLink
	case link.Attrs().Group == group:
		return nil
	}
	return netlink.LinkSetGroup(link, int(group))
}

// Release schedules the deletion of a network in the background. It does not block, and ignores the zero Net.
func (h *Host) Release(n workload.Net) {
	if n.Namespace == "" {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.released = append(h.released, n)
	wakeup.Send(h.wake)
}

// Remove deletes all networks whose namespaces are mounted in cfg.Dir, and that directory. No Host may be using the directory.
func Remove(cfg Config) error {
	if cfg.Simulated {
		return nil
	}
	pins, err := listMountedNamespaces(cfg.Dir)
	if err := errors.Join(err, deleteNetworks(pins, cfg.ForPID1)); err != nil {
		return fmt.Errorf("remove the networks of copies: %w", err)
	}
	_ = os.Remove(cfg.Dir) // the directory does not exist on most hosts
	return nil
}
