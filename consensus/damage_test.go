package consensus

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/testkit/consensustest"
)

// writtenServer makes a server with two snapshots and entries after them, and returns the
// entries of its log by index.
func writtenServer(t *testing.T, dir string) (id string, entries map[uint64]string) {
	t.Helper()
	n := fileNode(t, dir)
	if err := n.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	stop := run(t, n)
	eventually(t, 10*time.Second, "it leads", func() bool { return n.Barrier(t.Context()) == nil })
	for i := range 60 {
		mustPut(t, n, fmt.Sprintf("k%d", i), strings.Repeat("v", 2*i))
		if i == 20 || i == 40 {
			if err := n.raft.Load().Snapshot().Error(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	n = fileNode(t, dir)
	defer n.Close()
	return n.ServerID(), entriesOf(t, n)
}

func entriesOf(t *testing.T, n *Node) map[uint64]string {
	t.Helper()
	out := map[uint64]string{}
	last, err := n.store.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if err := n.store.GetLog(i, &l); err == nil {
			out[i] = string(l.Data)
		} else if !errors.Is(err, raft.ErrLogNotFound) {
			t.Fatal(err)
		}
	}
	return out
}

func damage(t *testing.T, path string, do func([]byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, do(b), fileMode)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// copyServer copies the files of a server into a directory of its own.
func copyServer(t *testing.T, from string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	return to
}

// A server that has lost part of its data restarts under a new id, and its files are set
// aside.
func TestDamagedServerRejoinsWithANewID(t *testing.T) {
	synctest.Test(t, damagedServerBeginsAnew)
}

func damagedServerBeginsAnew(t *testing.T) {
	written := t.TempDir()
	id, _ := writtenServer(t, written)
	snapshots, err := filepath.Glob(filepath.Join(written, raftDirName, snapshotsDirName, "*"))
	if err != nil || len(snapshots) != 2 {
		t.Fatal(snapshots, err)
	}
	logFile, idFile := filepath.Join(raftDirName, logFileName), filepath.Join(raftDirName, idFileName)
	cut := func(b []byte) []byte { return b[:len(b)/2] }
	none := func([]byte) []byte { return nil }
	zeros := func(b []byte) []byte { return make([]byte, len(b)) }
	for name, c := range map[string]struct {
		file string
		do   func([]byte) []byte
		anew bool
	}{
		"log is empty":      {logFile, none, true},
		"log is cut":        {logFile, func(b []byte) []byte { return b[:5*4096] }, true},
		"log is cut oddly":  {logFile, func(b []byte) []byte { return b[:100] }, true},
		"log is zeros":      {logFile, zeros, true},
		"server-id is cut":  {idFile, cut, false}, // the log has it too
		"server-id is gone": {idFile, none, false},
	} {
		dir := copyServer(t, written)
		damage(t, filepath.Join(dir, c.file), c.do)
		n := fileNode(t, dir)
		aside, _ := filepath.Glob(filepath.Join(dir, damagedLogPrefix+"*", logFileName))
		if anew := n.ServerID() != id; anew != c.anew || len(aside) == 1 != c.anew {
			t.Errorf("%s: another server %v, want %v; set aside: %v", name, anew, c.anew, aside)
		}
		if kept, _, err := readServerID(filepath.Join(dir, raftDirName)); kept != n.ServerID() {
			t.Errorf("%s: the file names %s, %v", name, kept, err)
		}
		if err := n.Bootstrap(); !errors.Is(err, ErrBootstrapped) {
			t.Errorf("%s: it would found another mesh: %v", name, err)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
}

// A flipped byte in the log either loses no entry or makes the server restart under a new id.
func TestFlippedByteInTheRaftLogLosesNoEntryOrForcesANewServerID(t *testing.T) {
	synctest.Test(t, flippedByteIsFound)
}

func flippedByteIsFound(t *testing.T) {
	written := t.TempDir()
	id, want := writtenServer(t, written)
	path := filepath.Join(raftDirName, logFileName)
	b, err := os.ReadFile(filepath.Join(written, path))
	if err != nil {
		t.Fatal(err)
	}
	const flips = 50
	random, anew := rand.New(rand.NewPCG(1, 2)), 0
	for range flips {
		dir, at := copyServer(t, written), random.IntN(min(len(b), 40*4096))
		damage(t, filepath.Join(dir, path), func(b []byte) []byte { b[at] ^= 1 << random.IntN(8); return b })
		n := fileNode(t, dir)
		if n.ServerID() != id {
			anew++
		} else {
			got := entriesOf(t, n)
			for i, data := range want {
				// The snapshot has the first 42; the header has a spare, which is one write older.
				if there, ok := got[i]; ok && there != data || !ok && i > 42 && int(i) < len(want) {
					t.Errorf("byte %d: entry %d is %q, it was %q", at, i, there, data)
				}
			}
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
	if anew == 0 {
		t.Error("no byte mattered")
	}
	t.Logf("%d of %d flips mattered", anew, flips)
}

// An entry that only a snapshot has is lost with it.
func TestDamagedSnapshotLosesEntriesThatOnlyItHolds(t *testing.T) {
	synctest.Test(t, damagedSnapshots)
}

func damagedSnapshots(t *testing.T) {
	written := t.TempDir()
	id, _ := writtenServer(t, written)
	trim := func(dir string) { // the log begins after the first snapshot
		n := fileNode(t, dir)
		defer n.Close()
		if err := n.store.DeleteRange(1, 30); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		broken int // newest first
		trim   bool
		anew   bool
	}{
		"the newest, and the log has it all":     {1, false, false},
		"both, and the log has it all":           {2, false, false},
		"the newest, and the older one connects": {1, true, true},
		"both, and the log does not":             {2, true, true},
	} {
		dir := copyServer(t, written)
		if c.trim {
			trim(dir)
		}
		found, _ := filepath.Glob(filepath.Join(dir, raftDirName, snapshotsDirName, "*", "state.bin"))
		for i := range c.broken {
			damage(t, found[len(found)-1-i], func(b []byte) []byte { return b[:len(b)/2] })
		}
		n := fileNode(t, dir)
		if anew := n.ServerID() != id; anew != c.anew {
			t.Errorf("%s: another server %v, want %v", name, anew, c.anew)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
}

// Two of three voters return after a power cut: one lags, and one has lost its log. They must
// not elect a leader that lacks a write which the third acknowledged.
func TestVoterWithoutItsLogDoesNotVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		leader := r.mesh(3)
		var others []*rigHost
		for _, name := range []string{"h1", "h2", "h3"} {
			if h := r.hosts[name]; h != leader {
				others = append(others, h)
			}
		}
		away, lost := others[0], others[1]
		for _, h := range []*rigHost{away, leader, lost} {
			if h == leader {
				mustPut(t, leader.node, "k", "acknowledged")
			}
			if err := h.end(); err != nil {
				t.Fatal(err)
			}
		}
		before, _, _ := readServerID(filepath.Join(lost.dir, raftDirName))
		lost.store = consensustest.NewStore()
		r.start(away.name)
		r.start(lost.name)
		for range 60 {
			time.Sleep(time.Second)
			if away.node.Status().Leader || lost.node.Status().Leader {
				t.Fatal("a voter without its log has helped to elect a leader that lacks an acknowledged write")
			}
		}
		r.start(leader.name)
		if next := r.leader(); get(next.node, "k") != "acknowledged" {
			t.Error("an acknowledged write is lost")
		}
		r.tendUntil(2*time.Minute, "it is admitted anew", func(p VoterPlan) bool {
			voters, old := 0, false
			for _, p := range r.leader().node.Status().Peers {
				voters, old = voters+map[bool]int{true: 1}[p.Voter], old || p.ID == before
			}
			return voters == 3 && !old && p.Step.Kind == StepNone
		})
	})
}

// Releases up to the first wrote the id into a file alone, and no checksums.
func TestRaftStoreOfAnEarlierReleaseKeepsItsServerID(t *testing.T) {
	dir := t.TempDir()
	n := fileNode(t, dir)
	if err := n.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	var l raft.Log
	err := errors.Join(n.store.GetLog(1, &l), n.store.Store.StoreLog(&l), n.store.Set(keyServerID, nil), n.Close())
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		again := fileNode(t, dir)
		if again.ServerID() != n.ServerID() {
			t.Errorf("it was %s, and is %s", n.ServerID(), again.ServerID())
		}
		if err := again.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestKeptDamagedLogsAreBounded(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	for i := range 6 {
		if err := os.MkdirAll(filepath.Join(dir, raftDirName), dirMode); err != nil {
			t.Fatal(err)
		}
		if _, err := moveDamagedLogAside(dir, now.Add(time.Duration(i)*24*time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	for days, want := range map[int]int{5: maxDamagedLogs, 11: 1, 20: 0} {
		trial := copyServer(t, dir)
		if err := pruneDamagedLogs(trial, now.Add(time.Duration(days)*24*time.Hour+time.Hour)); err != nil {
			t.Fatal(err)
		}
		if left, _ := os.ReadDir(trial); len(left) != want {
			t.Errorf("after %d days %d are left, want %d", days, len(left), want)
		}
	}
}
