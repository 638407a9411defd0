package network

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/network/link"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

const (
	// linkFile marks a data directory whose agent has set up the network of copies.
	linkFile = "link.installed"
	// linkKeyFile holds the key generation (8 bytes), followed by this host's private WireGuard key.
	linkKeyFile = "link.key"
)

// overlayLink maintains this host's end of the overlay network, which connects copies across hosts over WireGuard or VXLAN.
// Only its report method is safe for concurrent use. The other methods run in Manager.Run.
type overlayLink struct {
	cfg         Config
	installed   bool
	applied     link.Config
	appliedAt   time.Time // when the link was last configured; if zero, the next Manager.reconcileServices configures it
	rangeUsable bool      // the copies' address range conflicts with nothing on this host
	generation  uint64    // generation of the WireGuard key in applied.Key
	status      atomic.Pointer[peerapi.LinkReport]
}

func newOverlayLink(cfg Config) *overlayLink {
	_, err := os.Lstat(filepath.Join(cfg.Host.Dir, linkFile))
	l := &overlayLink{cfg: cfg, installed: err == nil}
	idle := l.idleStatus()
	l.status.Store(&idle)
	return l
}

// idleStatus returns the status to report while no app needs the overlay network. If setup is certain to fail on this host,
// the status already gives the reason. Users are then warned even when they deploy the first app that needs the overlay.
func (l *overlayLink) idleStatus() peerapi.LinkReport {
	status, last := peerapi.LinkReport{Idle: true}, l.status.Load()
	if (last == nil || last.Why != "") && l.cfg.Host.Mode != ModeSimulated && netns.SysctlsReadOnly() {
		status.Why = "its /proc/sys/net is read-only"
	}
	return status
}

// report returns the status of the overlay link. It is empty unless this host uses nftables for service addresses.
func (l *overlayLink) report(mode string) peerapi.LinkReport {
	if mode != api.ServicesKernel {
		return peerapi.LinkReport{}
	}
	return *l.status.Load()
}

// ensureNetwork sets up the network that the names table describes. It returns that network, or nil if this host cannot use the
// network's address range.
func (l *overlayLink) ensureNetwork(s *servicesSnapshot, usesNftables bool) *names.Network {
	next := link.Config{Network: s.table.Network, Host: s.observer.Name, Local: s.observer.Addr, Key: l.applied.Key}
	if !usesNftables {
		next.Network = nil
	}
	if !next.Network.Equal(l.applied.Network) || next.Local != l.applied.Local || time.Since(l.appliedAt) >= repairInterval/2 {
		l.appliedAt = time.Now()
		status := l.apply(&next)
		l.applied = next
		if old := l.status.Swap(&status); *old != status {
			wakeup.Send(l.cfg.ReportNow)
		}
	}
	if next.Network != nil && !l.rangeUsable {
		return nil
	}
	return s.table.Network
}

func (l *overlayLink) apply(c *link.Config) peerapi.LinkReport {
	n, realHost := c.Network, l.cfg.Host.Mode != ModeSimulated
	if n == nil {
		l.uninstall()
		l.cfg.Notes.Set(troubles.HostNetwork, "link", "")
		return l.idleStatus()
	}

	status := peerapi.LinkReport{Kernel: c.Local.Is4(), WireGuard: l.status.Load().WireGuard || !realHost}
	// Check for WireGuard support only when needed. On a kernel without it, every check runs modprobe.
	if !status.WireGuard && (n.Link == state.LinkWireGuard || n.Link == "" && !n.Equal(l.applied.Network)) {
		status.WireGuard = link.HasWireGuard()
	}

	note, err := "", checkCanJoinNetwork(*c)
	if err == nil && realHost {
		// One of the host's networks may overlap the address range of the copies. If copies already use the range, only
		// warn, so that they keep their addresses. The overlap is still an error if the range contains the host's own
		// address.
		if err = link.CheckNoNetworkOverlap(n); err != nil && l.isRangeInUse(n.Range) && !n.Range.Contains(c.Local) {
			note, err = overlapWarningPrefix+err.Error(), nil
		}
	}

	if l.rangeUsable = err == nil; !l.rangeUsable {
		l.uninstall()
	} else if err = l.loadKey(c, status.WireGuard); err == nil && realHost {
		err = l.install(*c)
	}

	if c.Key != (link.Key{}) {
		status.Key = c.Key.Public()
	}
	if err != nil {
		status.Why = err.Error()
		note = `this host takes no copies with network = "own": ` + status.Why
	}
	l.cfg.Notes.Set(troubles.HostNetwork, "link", note)
	return status
}

// isRangeInUse reports whether this agent, or an earlier one since the boot, has set up the given range of copy addresses.
func (l *overlayLink) isRangeInUse(copies netip.Prefix) bool {
	return l.installed && (l.applied.Network != nil && l.applied.Network.Range == copies || kernel.InUse(copies))
}

// checkCanJoinNetwork returns an error if this host has no IPv4 address or no block of copy addresses, and so cannot join the
// network.
func checkCanJoinNetwork(c link.Config) error {
	n := c.Network
	if !c.Local.Is4() {
		return errors.New("it advertises an IPv6 address, and the network of copies needs IPv4")
	}
	if _, ok := n.Peer(c.Host); !ok {
		// The range is not exhausted. The host lacks an address block only because it has just joined or is leaving.
		if len(n.Hosts) < n.Settings().SubnetCount() {
			return errors.New("the mesh has given it no block of addresses")
		}
		return fmt.Errorf("copy_range %s has blocks for %d hosts, and all are taken; set a larger one with ganglion mesh set copy_range=NET",
			n.Range, n.Settings().SubnetCount())
	}
	return nil
}

func (l *overlayLink) install(c link.Config) error {
	if !l.installed {
		l.installed = true
		if err := os.WriteFile(filepath.Join(l.cfg.Host.Dir, linkFile), nil, 0o600); err != nil {
			l.cfg.Logger.Warn("mark the network of copies as installed: a later agent may leave it behind", "error", err)
		}
	}
	err := link.Apply(c)
	switch {
	case !errors.Is(err, link.ErrNoDriver):
		return err
	case c.Network.Link == state.LinkWireGuard:
		return errors.New("its kernel lacks WireGuard, the link of this mesh; install the module wireguard, or give up encryption with ganglion mesh set link=vxlan")
	}
	return errors.New("its kernel lacks VXLAN, the link of this mesh; install the module vxlan, or run ganglion mesh set link=wireguard")
}

func (l *overlayLink) uninstall() {
	if !l.installed {
		return
	}
	l.installed = false
	if err := errors.Join(link.Remove(), removeFile(l.cfg.Host.Dir, linkFile)); err != nil {
		l.cfg.Logger.Warn("remove the network of copies", "error", err)
	}
}

// loadKey loads this host's private WireGuard key, if the mesh may use WireGuard. It generates a new key if the file is
// missing or damaged, or if the mesh has rotated its keys since.
func (l *overlayLink) loadKey(c *link.Config, wireGuard bool) error {
	if !wireGuard || c.Network.Link == state.LinkVXLAN || l.generation == c.Network.Generation && c.Key != (link.Key{}) {
		return nil
	}

	path, head := filepath.Join(l.cfg.Host.Dir, linkKeyFile), binary.BigEndian.AppendUint64(nil, c.Network.Generation)
	data, _ := os.ReadFile(path)
	key, ok := bytes.CutPrefix(data, head)
	if !ok || len(key) != len(c.Key) {
		key = make([]byte, len(c.Key))
		rand.Read(key)
		if err := durable.Replace(path, append(head, key...), 0o600); err != nil {
			if c.Key != (link.Key{}) {
				return nil // keep using the old key until a new key can be saved
			}
			return fmt.Errorf("save a new WireGuard key: %w", err)
		}
	}
	c.Key, l.generation = link.Key(key), c.Network.Generation
	return nil
}

// removeLink deletes the WireGuard key in data directory dir, and removes the copies' overlay network if that directory's
// agent set it up.
func removeLink(dir string) error {
	if _, err := os.Lstat(filepath.Join(dir, linkFile)); err == nil {
		if err := link.Remove(); err != nil {
			return err
		}
	}
	return errors.Join(removeFile(dir, linkFile), removeFile(dir, linkKeyFile))
}

func removeFile(dir, name string) error {
	if err := os.Remove(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
