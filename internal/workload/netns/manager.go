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
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Config configures a Manager.
type Config struct {
	Dir string // directory of the bind mounts (pins) that keep namespaces alive; see func Dir
	// ForPID1 makes the namespace mounts visible to systemd (PID 1). Set it if the agent or its copies run as systemd units.
	ForPID1   bool
	Simulated bool         // only allocate addresses; create nothing in the kernel
	Logger    *slog.Logger // default: none
}

// Manager makes, adopts and deletes the network namespaces of one agent's copies. It is safe for concurrent use.
type Manager struct {
	cfg  Config
	wake chan struct{} // signalled when there is a network to delete

	deleting sync.Mutex // held while networks are deleted; taken before mu

	mu       sync.Mutex
	addrs    addressPool
	released []workload.Net // networks that wait for deletion; their addresses are still reserved
}

// New returns a Manager. It creates nothing.
func New(cfg Config) *Manager {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Manager{cfg: cfg, wake: make(chan struct{}, 1)}
}

// Run deletes released networks until ctx ends. That takes tens of milliseconds each, for which no
// copy should wait.
func (m *Manager) Run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-m.wake:
		case <-ctx.Done():
		}
		m.deleteReleasedNetworks()
	}
}

func (m *Manager) deleteReleasedNetworks() {
	m.deleting.Lock()
	defer m.deleting.Unlock()
	m.mu.Lock()
	list := m.released
	m.released = nil
	m.mu.Unlock()

	if !m.cfg.Simulated {
		if err := deleteNetworks(list, m.cfg.ForPID1); err != nil {
			m.cfg.Logger.Warn("remove the networks of copies", "error", err)
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range list {
		m.addrs.free(n.Addr, time.Now())
	}
}

// Adopt returns the network of each running copy, or the zero Net for one on the host's network.
// It releases all other networks of earlier agents. Call it once, before CreateNetwork.
func (m *Manager) Adopt(running []workload.Instance) []workload.Net {
	var mountedNets []workload.Net
	if !m.cfg.Simulated {
		var err error
		if mountedNets, err = listMountedNamespaces(m.cfg.Dir); err != nil {
			m.cfg.Logger.Warn("list the networks of copies", "error", err)
		}
	}

	nets := make([]workload.Net, len(running))
	for i, inst := range running {
		nets[i] = m.adoptCopyNetwork(inst, mountedNets)
	}

	m.mu.Lock()
	for _, n := range slices.Concat(nets, mountedNets) {
		m.addrs.markUsed(n.Addr)
	}
	m.mu.Unlock()
	for _, n := range mountedNets {
		if !slices.Contains(nets, n) {
			m.Release(n)
		}
	}
	return nets
}

// adoptCopyNetwork returns the network of one running copy. The bind mount of its namespace may have vanished when the previous agent
// exited; adopt then mounts it again.
func (m *Manager) adoptCopyNetwork(inst workload.Instance, mountedNets []workload.Net) workload.Net {
	ofProcess := "/proc/" + strconv.Itoa(inst.Pid) + "/ns/net"
	c := inst.Spec.Container
	if c == nil || c.Net.Namespace == "" { // the copy's record may be lost, so search by its process's namespace
		if i := slices.IndexFunc(mountedNets, func(n workload.Net) bool { return program.SameFile(n.Namespace, ofProcess) }); i >= 0 {
			return mountedNets[i]
		}
		return workload.Net{}
	}
	if m.cfg.Simulated || Pinned(c.Net) {
		return c.Net
	}

	// The pid may belong to a helper process that starts or supervises the copy, and helpers run in the host's network
	// namespace. So mount the process's namespace only if it differs from the host's.
	if ns, err := os.Open(ofProcess); err == nil {
		defer ns.Close()
		if !program.SameFile("/proc/self/fd/"+strconv.Itoa(int(ns.Fd())), "/proc/self/ns/net") {
			if err := pinNamespace(ns, c.Net, m.cfg.ForPID1); err != nil {
				m.cfg.Logger.Warn("pin the network of a running copy", "copy", inst.Spec.ID.String(), "error", err)
			}
		}
	}
	return c.Net
}

// CreateNetwork creates a network namespace for a version of a copy. If the subnet has an address block, the copy gets an address
// from it. Make returns a FullError if the block has no free address.
func (m *Manager) CreateNetwork(id workload.CopyID, version string, subnet Subnet) (workload.Net, error) {
	for {
		var n workload.Net
		if subnet.Block.IsValid() {
			take := func() (err error) {
				m.mu.Lock()
				defer m.mu.Unlock()
				n.Addr, err = m.addrs.allocate(subnet.Block, id.String()+" "+version, time.Now())
				return err
			}
			if take() != nil {
				m.deleteReleasedNetworks()
				if err := take(); err != nil {
					return workload.Net{}, err
				}
			}
		}

		if n.Namespace = filepath.Join(m.cfg.Dir, namespaceFileName(id, n.Addr)); m.cfg.Simulated {
			return n, nil
		}
		err := createNetwork(n, subnet, m.cfg.ForPID1)
		if err == nil {
			return n, nil
		}
		if !errors.Is(err, errNameTaken) {
			m.Release(n)
			return workload.Net{}, fmt.Errorf("make the copy's network: %w", err)
		}
		if err := unpinNamespace(n, m.cfg.ForPID1); err != nil { // another link has the name: keep the address reserved, and try the next
			return workload.Net{}, fmt.Errorf("make the copy's network: %w", err)
		}
	}
}

// Usable reports whether a copy can start in n. It costs one system call.
func (m *Manager) Usable(n workload.Net) bool { return m.cfg.Simulated || Pinned(n) }

// ErrNoLink is returned for a network whose veth somebody has deleted.
var ErrNoLink = errors.New("its link on the host is gone")

// SetVethDeviceGroup moves the host's end of n's veth into the given device group, unless it is there already.
func (m *Manager) SetVethDeviceGroup(n workload.Net, group uint32) error {
	if m.cfg.Simulated {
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
func (m *Manager) Release(n workload.Net) {
	if n.Namespace == "" {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.released = append(m.released, n)
	wakeup.Send(m.wake)
}

// Remove deletes all networks whose namespaces are mounted in cfg.Dir, and that directory. No Manager may be using the directory.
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
