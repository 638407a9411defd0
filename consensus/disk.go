package consensus

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	diskTick              = 2 * time.Second
	transferRetryInterval = 10 * time.Second // minimum time between two attempts to transfer leadership
	minFreeBytes          = 1 << 20          // free space needed to restart a server that stopped on a full disk
	pruneEvery            = time.Hour
)

// diskSpaceMonitor watches the free space for the log. Below a threshold, this server gives up leadership. When a write fails for
// lack of space, the monitor deletes its reserve file, so that the next start can open and extend the log. Service then
// resumes by itself once space is free.
type diskSpaceMonitor struct {
	dir          string
	lowThreshold int64
	reserve      int64
	free         func(dir string) (int64, error) // statfs; tests replace it
	low          atomic.Bool
}

func newDiskSpaceMonitor(dir string, lowSpaceBytes, reserveBytes int64) *diskSpaceMonitor {
	return &diskSpaceMonitor{dir: dir, lowThreshold: lowSpaceBytes, reserve: reserveBytes, free: freeSpace}
}

func freeSpace(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("read free space of %s: %w", dir, err)
	}
	if st.Bavail > math.MaxInt64/uint64(st.Bsize) {
		return math.MaxInt64, nil
	}
	return int64(st.Bavail) * st.Bsize, nil
}

// HasFreeSpace reports whether dir has enough free space to restart a server that stopped on a full disk. It also returns
// true if the space cannot be measured.
func HasFreeSpace(dir string) bool {
	free, err := freeSpace(dir)
	return err != nil || free >= minFreeBytes
}

// check measures the free space, and recreates the reserve file when there is enough. To avoid flapping, low is cleared
// only at 1.25 times the threshold.
func (m *diskSpaceMonitor) check() error {
	free, err := m.free(m.dir)
	if err != nil {
		return err
	}
	switch {
	case free < m.lowThreshold:
		m.low.Store(true)
	case free >= m.lowThreshold+m.lowThreshold/4:
		m.low.Store(false)
	}
	if m.reserve > 0 && free >= m.lowThreshold+2*m.reserve {
		return m.createReserve()
	}
	return nil
}

// createReserve creates the reserve file, with its blocks allocated.
func (m *diskSpaceMonitor) createReserve() error {
	path := filepath.Join(m.dir, reserveName)
	if st, err := os.Stat(path); err == nil && st.Size() >= m.reserve {
		return nil
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, fileMode)
	if err != nil {
		return fmt.Errorf("make reserve: %w", err)
	}
	err = unix.Fallocate(int(f.Fd()), 0, 0, m.reserve)
	if errors.Is(err, unix.EOPNOTSUPP) {
		_, err = f.Write(make([]byte, m.reserve))
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("make reserve: %w", err), os.Remove(path))
	}
	return nil
}

// releaseReserve deletes the reserve file, to free its space.
func (m *diskSpaceMonitor) releaseReserve() {
	// If the removal fails, the next failed write tries it again.
	_ = os.Remove(filepath.Join(m.dir, reserveName))
}

// watchDisk runs the periodic disk duties. It gives up leadership when space is low, writes the marker that this host
// has been part of a mesh, and deletes damaged logs that were moved aside long ago.
func (n *Node) watchDisk(ctx context.Context) {
	var tried, pruned time.Time
	marked := false
	for {
		if err := n.disk.check(); err != nil && !errors.Is(err, unix.ENOSPC) {
			n.log.Warn("consensus: the disk cannot be watched", "error", err)
		}

		st, now := n.Status(), time.Now()
		marked = marked || n.ensureMembershipMarker(st)
		if now.Sub(tried) >= transferRetryInterval && n.handOverIfDiskLow(ctx, st) {
			tried = now
		}
		if now.Sub(pruned) >= pruneEvery {
			pruned = now
			if err := pruneDamagedLogs(n.cfg.Dir, now); err != nil {
				n.log.Warn("consensus: "+err.Error(), "dir", n.cfg.Dir)
			}
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(sleep.UntilNextTick(diskTick)):
		}
	}
}

// handOverIfDiskLow transfers leadership if the disk is nearly full and another voter has free space. It reports whether it
// tried.
func (n *Node) handOverIfDiskLow(ctx context.Context, st Status) bool {
	successor, ok := n.voterWithSpace(st)
	if !ok || !st.Leader || !n.disk.low.Load() {
		return false
	}
	n.log.Warn("consensus: the disk is nearly full; giving leadership away", "dir", n.cfg.Dir, "to", successor.Addr)
	if err := n.transferLeadershipTo(ctx, successor.ID); err != nil {
		n.log.Warn("consensus: leadership was not given away", "error", err)
	}
	return true
}

// voterWithSpace returns another healthy voter whose disk is not nearly full. The disks of all voters tend to fill up
// together, because they hold the same log. If all are low, passing leadership around would only start one term after
// another.
func (n *Node) voterWithSpace(st Status) (successor Peer, ok bool) {
	for _, p := range st.Peers {
		if p.Voter && p.Healthy && p.ID != st.ID && (n.cfg.LowOn == nil || !n.cfg.LowOn(p.ID)) {
			return p, true
		}
	}
	return Peer{}, false
}

// ensureMembershipMarker writes the marker that this host is part of a mesh, so that it never founds a second mesh with an
// empty log. It reports whether the marker is in place.
func (n *Node) ensureMembershipMarker(st Status) bool {
	if len(st.Peers) == 0 {
		return false
	}
	path := filepath.Join(n.cfg.Dir, markerName)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err == nil
	}
	if err := writeMembershipMarker(n.cfg.Dir, n.id); err != nil {
		n.log.Warn("consensus: this host could not be marked as part of a mesh", "error", err)
		return false
	}
	return true
}
