package consensus

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// unfinished lists the unfinished snapshots in the directory of a server.
func unfinished(t *testing.T, dir string) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dir, raftDirName, snapshotsDirName, "*"+unfinishedSuffix))
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// A snapshot that finds no room leaves nothing behind, wherever it fails.
func TestSnapshotThatFailsOnAFullDiskLeavesNoFiles(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	small := t.TempDir()
	if err := unix.Mount("tmpfs", small, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("no tmpfs here: %v", err)
	}
	defer func() {
		if err := unix.Unmount(small, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.tune = func(c *Config) { c.Dir = filepath.Join(small, "raft") }
		h := r.found("h1")
		for i := range 500 {
			mustPut(t, h.node, strings.Repeat("k", 100)+strconv.Itoa(i), strings.Repeat("x", 100))
		}
		ballast := filepath.Join(small, "ballast")
		for _, room := range []int64{0, 4 << 10, 12 << 10, 32 << 10} { // of some 100 KB
			fill(t, ballast)
			st, err := os.Stat(ballast)
			if err == nil {
				err = os.Truncate(ballast, st.Size()-room)
			}
			if err != nil {
				t.Fatal(err)
			}
			if err := h.node.raft.Load().Snapshot().Error(); !errors.Is(err, unix.ENOSPC) && !strings.Contains(err.Error(), "no space") {
				t.Errorf("with %d bytes: %v", room, err)
			}
			if left := unfinished(t, filepath.Join(small, "raft")); len(left) > 0 {
				t.Errorf("with %d bytes it left %v", room, left)
			}
			if err := os.Remove(ballast); err != nil {
				t.Fatal(err)
			}
		}
		if err := h.node.raft.Load().Snapshot().Error(); err != nil {
			t.Errorf("with room again: %v", err)
		}
	})
}

// A starting server removes the unfinished snapshots of earlier runs.
func TestUnfinishedSnapshotsAreRemovedAtStartup(t *testing.T) {
	dir := t.TempDir()
	old := filepath.Join(dir, raftDirName, snapshotsDirName, "2-17-1700000000000"+unfinishedSuffix)
	if err := os.MkdirAll(old, dirMode); err != nil {
		t.Fatal(err)
	}
	if err := fileNode(t, dir).Close(); err != nil {
		t.Fatal(err)
	}
	if left := unfinished(t, dir); len(left) > 0 {
		t.Errorf("%v is still there", left)
	}
}

// A voter that was brought up to date by a snapshot can change voters once it leads.
func TestVotersChangeAfterASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		leader := r.mesh(3)
		late := r.hosts["h1"]
		if late == leader {
			late = r.hosts["h2"]
		}
		for _, h := range r.hosts {
			rf := h.node.raft.Load()
			rc := rf.ReloadableConfig()
			rc.TrailingLogs = 1
			if err := rf.ReloadConfig(rc); err != nil {
				t.Fatal(err)
			}
		}
		r.net.Isolate(addrOf(late.name))
		rf, passing := leader.node.raft.Load(), raft.ServerID(newServerID())
		if err := rf.AddNonvoter(passing, "elsewhere:1", 0, time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		if err := rf.RemoveServer(passing, 0, time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		mustPut(t, leader.node, "k", "v")
		for _, h := range r.hosts {
			if h != late { // raft refuses a snapshot until an entry after the configuration is applied
				eventually(t, 5*time.Second, h.name+" has the write", func() bool { return get(h.node, "k") == "v" })
			}
			if err := h.node.raft.Load().Snapshot().Error(); err != nil && h != late {
				t.Fatal(err)
			}
		}
		mustPut(t, leader.node, "last", "v")
		r.net.Heal()
		eventually(t, 20*time.Second, "caught up", func() bool { return get(late.node, "last") == "v" })
		r.lead(late.name)
		for _, name := range []string{"h4", "h5", "h6", "h7"} {
			r.start(name)
		}
		r.tendUntil(10*time.Second, "five voters", func(p VoterPlan) bool { return p.Voters == 5 })
		if got := r.leader(); got != late {
			t.Errorf("%s leads, so that nothing was shown", got.name)
		}
	})
}
