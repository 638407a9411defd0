package mesh

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable/durabletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// deafStreams is a stream layer of a host without peers.
type deafStreams struct{ closed chan struct{} }

func (s deafStreams) Accept() (net.Conn, error) { <-s.closed; return nil, net.ErrClosed }

func (s deafStreams) Close() error { close(s.closed); return nil }

func (s deafStreams) Addr() net.Addr { return &net.TCPAddr{} }

func (s deafStreams) Dial(string, string, time.Duration) (net.Conn, error) {
	return nil, net.ErrClosed
}

// newSlot opens the server state in dir, for a host without peers.
func newSlot(t *testing.T, dir string) *LocalRaftServer {
	s := &LocalRaftServer{
		dir: dir, supersededFile: dir + ".snap", addr: func() string { return "h1:1" },
		streams:    func() consensus.StreamLayer { return deafStreams{make(chan struct{})} },
		log:        slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		setWarning: func(string) {},
		toRun:      make(chan *consensus.Node, 1), stopRequests: make(chan raftStopRequest), onChange: func() {},
	}
	s.changed.Store(new(make(chan struct{})))
	s.Reopen()
	return s
}

// runSlot runs a new slot until the test ends.
func runSlot(t *testing.T, dir string) *LocalRaftServer {
	t.Helper()
	s := newSlot(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return s
}

// write commits one entry of some size through whatever server the slot has.
func (s *LocalRaftServer) write(ctx context.Context, key string, size int) error {
	node := s.Node()
	if node == nil {
		return consensus.ErrStopped
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err := node.Apply(ctx, state.Command{PutToken: &state.PutToken{ID: key, Role: strings.Repeat("x", size)}})
	return err
}

// A full disk ends the Raft server and nothing else; the server is back, with all that
// was acknowledged, some seconds after there is room.
func TestRaftServerRestartsAfterAFullDisk(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=8m"); err != nil {
		t.Skipf("no tmpfs here: %v", err)
	}
	defer func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		s := runSlot(t, filepath.Join(dir, "raft"))
		if _, err := s.Bootstrap(); err != nil {
			t.Fatal(err)
		}
		waittest.Within(t, 10*time.Second, "a leader", func() error { return s.write(t.Context(), "first", 1) })
		ballast := filepath.Join(dir, "ballast")
		durabletest.Fill(t, ballast)
		waittest.Within(t, time.Minute, "the end of the server", func() error {
			_ = s.write(t.Context(), "big", 100<<10) // fails once the log finds no room
			if s.failure() == nil {
				return os.ErrProcessDone
			}
			return nil
		})
		time.Sleep(10 * time.Minute)
		if err := s.Open(); !errors.Is(err, unix.ENOSPC) {
			t.Errorf("the leader waits for this server, and asks no other host: %v", err)
		}
		if err := os.Remove(ballast); err != nil {
			t.Fatal(err)
		}
		waittest.Within(t, reopenMax+10*time.Second, "a leader again", func() error { return s.write(t.Context(), "last", 1) })
		if _, ok := s.Node().State().Token("first"); !ok {
			t.Error("an acknowledged write is lost")
		}
	})
}

// The agent starts even if its Raft server cannot be opened yet.
func TestAgentStartsIfRaftCannotOpenYet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "raft")
		inTheWay := filepath.Join(dir, "raft", "snapshots")
		if err := os.MkdirAll(filepath.Dir(inTheWay), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(inTheWay, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		s := runSlot(t, dir)
		time.Sleep(time.Minute)
		if s.failure() == nil || s.Node() != nil {
			t.Fatal("the server runs without a directory for snapshots")
		}
		if err := os.Remove(inTheWay); err != nil {
			t.Fatal(err)
		}
		time.Sleep(reopenMax)
		if s.failure() != nil || s.Node() == nil {
			t.Errorf("it is not open: %v", s.failure())
		}
	})
}

// The agent stops while a recovery replaces the log. The next agent in this process can open it.
func TestAgentStopsCleanlyDuringQuorumRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "raft")
		s := newSlot(t, dir)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = s.Run(ctx) })
		s.recoverWith(t, stop)
		running.Wait()
		if next := runSlot(t, dir); next.Node() == nil {
			t.Errorf("the log does not open: %v", next.failure())
		}
	})
}

// The replaced log cannot be opened at first.
func TestRaftOpenIsRetriedAfterQuorumRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "raft")
		s := runSlot(t, dir)
		var other *consensus.Node // holds the lock of the log
		opened, streams := 0, s.streams
		s.recoverWith(t, func() {
			if opened++; opened == 2 {
				other, _ = consensus.New(consensus.Config{Dir: dir, Addr: "h1:1", Streams: streams()})
			}
		})
		if time.Sleep(time.Minute); s.Node() != nil {
			t.Fatal("two servers have the log")
		}
		if err := other.Close(); err != nil {
			t.Fatal(err)
		}
		waittest.Within(t, time.Minute, "a leader", func() error { return s.write(t.Context(), "last", 1) })
	})
}

// recoverWith founds a quorum and recovers it. From then on, it calls opening before a server is opened.
func (s *LocalRaftServer) recoverWith(t *testing.T, opening func()) {
	t.Helper()
	n, err := s.Bootstrap()
	if err != nil {
		t.Fatal(err)
	}
	waittest.Within(t, 10*time.Second, "a leader", func() error { return s.write(t.Context(), "first", 1) })
	state, _, err := n.State().RebuildAfterQuorumLoss(state.QuorumRecovery{})
	if err != nil {
		t.Fatal(err)
	}
	streams := s.streams
	s.streams = func() consensus.StreamLayer { opening(); return streams() }
	if err := s.Recover(t.Context(), state, 0); err != nil {
		t.Fatal(err)
	}
}
