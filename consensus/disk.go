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

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	diskTick      = 2 * time.Second
	transferAgain = 10 * time.Second // between attempts to give leadership away
	leastRoom     = 1 << 20          // bytes
	pruneEvery    = time.Hour
)

// diskGuard watches the space left for the log. Below the mark this server
// gives leadership away; when a write fails for want of space it gives up the
// reserve, so that the next start can open and extend the log, and service
// resumes by itself once there is room.
type diskGuard struct {
	dir     string
	mark    int64
	reserve int64
	free    func(dir string) (int64, error) // statfs, but for tests
	low     atomic.Bool
}

func newDiskGuard(dir string, mark, reserve int64) *diskGuard {
	return &diskGuard{dir: dir, mark: mark, reserve: reserve, free: freeSpace}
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

// HasRoom reports whether a server in dir that ended on a full disk can go on for some
// entries.
func HasRoom(dir string) bool {
	free, err := freeSpace(dir)
	return err != nil || free >= leastRoom
}

// check measures the free space, and restores the reserve when there is enough. To avoid
// flapping, low is cleared only at 1.25 times the mark.
func (g *diskGuard) check() error {
	free, err := g.free(g.dir)
	if err != nil {
		return err
	}
	switch {
	case free < g.mark:
		g.low.Store(true)
	case free >= g.mark+g.mark/4:
		g.low.Store(false)
	}
	if g.reserve > 0 && free >= g.mark+2*g.reserve {
		return g.fill()
	}
	return nil
}

// fill creates the reserve file, with its blocks allocated.
func (g *diskGuard) fill() error {
	path := filepath.Join(g.dir, reserveName)
	if st, err := os.Stat(path); err == nil && st.Size() >= g.reserve {
		return nil
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, fileMode)
	if err != nil {
		return fmt.Errorf("make reserve: %w", err)
	}
	err = unix.Fallocate(int(f.Fd()), 0, 0, g.reserve)
	if errors.Is(err, unix.EOPNOTSUPP) {
		_, err = f.Write(make([]byte, g.reserve))
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("make reserve: %w", err), os.Remove(path))
	}
	return nil
}

// release gives the reserve up.
func (g *diskGuard) release() {
	// A failure leaves things as they are, and the next failed write comes here again.
	_ = os.Remove(filepath.Join(g.dir, reserveName))
}

// watchDisk gives leadership away when space is short, marks this host as one that was
// part of a mesh, and removes damaged logs that were set aside long ago.
func (n *Node) watchDisk(ctx context.Context) {
	var tried, pruned time.Time
	marked := false
	for {
		if err := n.disk.check(); err != nil && !errors.Is(err, unix.ENOSPC) {
			n.log.Warn("consensus: the disk cannot be watched", "error", err)
		}
		st, now := n.Status(), time.Now()
		marked = marked || n.markMember(st)
		if now.Sub(tried) >= transferAgain && n.transferIfLow(ctx, st) {
			tried = now
		}
		if now.Sub(pruned) >= pruneEvery {
			pruned = now
			if err := pruneAside(n.cfg.Dir, now); err != nil {
				n.log.Warn("consensus: "+err.Error(), "dir", n.cfg.Dir)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause.Tick(diskTick)):
		}
	}
}

// transferIfLow gives leadership away if the disk is nearly full and another voter has room. It
// reports whether it tried.
func (n *Node) transferIfLow(ctx context.Context, st Status) bool {
	successor, ok := n.voterWithSpace(st)
	if !ok || !st.Leader || !n.disk.low.Load() {
		return false
	}
	n.log.Warn("consensus: the disk is nearly full; giving leadership away", "dir", n.cfg.Dir, "to", successor.Addr)
	if err := n.transferTo(ctx, successor.ID); err != nil {
		n.log.Warn("consensus: leadership was not given away", "error", err)
	}
	return true
}

// voterWithSpace returns a healthy voter whose disk is not nearly full. Disks fill up alike,
// because they hold the same log. If all are low, transfers would only start one term
// after another.
func (n *Node) voterWithSpace(st Status) (successor Peer, ok bool) {
	for _, p := range st.Peers {
		if p.Voter && p.Healthy && p.ID != st.ID && (n.cfg.LowOn == nil || !n.cfg.LowOn(p.ID)) {
			return p, true
		}
	}
	return Peer{}, false
}

// markMember notes, once, that this host is part of a mesh: it must never found
// another with an empty log.
func (n *Node) markMember(st Status) bool {
	if len(st.Peers) == 0 {
		return false
	}
	path := filepath.Join(n.cfg.Dir, markerName)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err == nil
	}
	if err := writeMarker(n.cfg.Dir, n.id); err != nil {
		n.log.Warn("consensus: this host could not be marked as part of a mesh", "error", err)
		return false
	}
	return true
}
