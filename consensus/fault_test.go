package consensus

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// A write, or other work, begins to wait at each moment between two ticks.
func TestLeaderWithAHungDiskStepsDown(t *testing.T) {
	for i := range 20 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			leader := r.mesh(3)
			time.Sleep(5*time.Second + time.Duration(i)*watchdogTick/20)
			hung := time.Now()
			defer leader.store.Hang()()
			if i%2 == 0 {
				defer leader.node.TrackDiskOperation()()
			} else { // its client does not wait for long
				_ = within(t, time.Millisecond, func(ctx context.Context) error { return put(ctx, leader.node, "k", "lost") })
			}
			err := <-leader.done
			leader.done <- nil
			if !errors.Is(err, ErrStuckDisk) || !errors.Is(err, ErrFatal) {
				t.Fatalf("run said %v", err)
			}
			old, noticed := leader.node, time.Since(hung)
			if noticed > 13*time.Second {
				t.Errorf("it took %v to notice", noticed)
			}
			leader.node = nil
			mustPut(t, r.leader().node, "k", "v")
			if took := time.Since(hung); took > 15*time.Second || took > noticed+heartbeatInterval {
				t.Errorf("the leader gave up after %v, and changes went on only after %v", noticed, took)
			}
			if err := within(t, time.Second, old.ReadBarrier); !errors.Is(err, ErrStopped) {
				t.Errorf("a read on the one that gave up: %v", err)
			}
			time.Sleep(heartbeatInterval) // Run has not joined Raft, whose delayed heartbeats must end within the bubble
		})
	}
}

func TestIdleLeaderFindsItsHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := newRig(t).mesh(3)
		time.Sleep(5 * time.Second)
		defer leader.store.Hang()()
		time.Sleep(defaultHeartbeat + defaultStuck)
		if err := leader.end(); !errors.Is(err, ErrStuckDisk) {
			t.Errorf("run said %v", err)
		}
	})
}

func TestHeartbeatsKeepAHealthyLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		leader := r.mesh(3)
		term := leader.node.Term()
		time.Sleep(10 * time.Minute)
		if st := leader.node.Status(); !st.Leader || st.Term != term {
			t.Errorf("leadership moved in ten quiet minutes: %+v", st)
		}
	})
}

func TestFailedWriteEndsTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		leader := r.mesh(3)
		leader.store.Fail(unix.EIO)
		err := within(t, 5*time.Second, func(ctx context.Context) error { return put(ctx, leader.node, "k", "v") })
		if !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("a write that the disk refused: %v", err)
		}
		err = <-leader.done
		leader.done <- nil
		if !errors.Is(err, ErrStore) || !errors.Is(err, ErrFatal) || !errors.Is(err, unix.EIO) {
			t.Fatalf("run said %v", err)
		}
		leader.node = nil
		mustPut(t, r.leader().node, "k", "w")

		// Restarted on a disk that works, it takes part again.
		leader.store.Fail(nil)
		r.start(leader.name)
		eventually(t, 10*time.Second, "it has caught up", func() bool { return get(leader.node, "k") == "w" })
	})
}

// Raft panics when it cannot save a term; the process must survive that.
func TestFailedSaveOfATermDoesNotPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		leader := r.mesh(3)
		for _, h := range r.hosts {
			if h != leader {
				h.store.Fail(unix.EIO)
			}
		}
		// The others try to elect, which saves a term.
		if err := leader.end(); err != nil {
			t.Fatal(err)
		}
		failed := 0
		for _, h := range r.hosts {
			if h == leader {
				continue
			}
			select {
			case err := <-h.done:
				h.done <- nil
				if !errors.Is(err, ErrStore) {
					t.Errorf("%s: run said %v", h.name, err)
				}
				h.node = nil
				failed++
			case <-time.After(time.Minute):
			}
		}
		if failed == 0 {
			t.Error("nobody noticed its disk")
		}
	})
}

func TestUnknownLogEntryHaltsTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		h := r.found("h1")
		mustPut(t, h.node, "k", "v")
		rf := h.node.raft.Load()
		var fed raft.ApplyFuture = rf.Apply([]byte("from a future version"), time.Second)
		if err := fed.Error(); err != nil {
			t.Fatal(err)
		}
		if out := fed.Response().(applyOutcome); !errors.Is(out.err, ErrHalted) {
			t.Errorf("the proposer was told %v", out.err)
		}
		err := <-h.done
		h.done <- nil
		if !errors.Is(err, ErrHalted) || !errors.Is(err, ErrFatal) {
			t.Errorf("run said %v", err)
		}
		if got := get(h.node, "k"); got != "v" {
			t.Errorf("the state before it is gone: %q", got)
		}
		h.node = nil
	})
}

func TestHaltedFSMAppliesAndSnapshotsNothing(t *testing.T) {
	halts := 0
	f := &fsm{publishedState: newPublishedState(), halt: func(error) { halts++ }}
	f.Apply(&raft.Log{Index: 1, Data: []byte("?")})
	good := encoded(t, "k", "v")
	if out := f.Apply(&raft.Log{Index: 2, Data: good}).(applyOutcome); !errors.Is(out.err, ErrHalted) {
		t.Errorf("an entry after the unknown one: %v", out.err)
	}
	if _, ok := f.state.Load().Token("k"); ok {
		t.Error("it was applied")
	}
	if _, err := f.Snapshot(); !errors.Is(err, ErrHalted) {
		t.Errorf("a snapshot would hide entries that were never applied: %v", err)
	}
	if halts != 1 {
		t.Errorf("it halted %d times", halts)
	}
}

func TestLowDiskGivesLeadershipAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		leader := r.mesh(3)
		leader.node.disk.lowThreshold = 64 << 20
		leader.node.disk.free = func(string) (int64, error) { return 1 << 20, nil }
		eventually(t, 10*time.Second, "it leads no more", func() bool { return !leader.node.Status().Leader })
		if !leader.node.Status().LowSpace {
			t.Error("it does not say why")
		}
		mustPut(t, r.leader().node, "k", "v")
	})
}

// Disks that hold the same log fill up alike. Leadership moves at once to a voter with free
// space and stays there. If no voter has space, leadership does not move.
func TestLeadershipMovesToVoterWithFreeSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var full atomic.Value // names
		var names sync.Map    // by server id
		full.Store([]string{})
		isFull := func(host any) bool { return slices.Contains(full.Load().([]string), host.(string)) }
		r.tune = func(c *Config) {
			c.LowSpace = 64 << 20
			c.LowOn = func(id string) bool { host, ok := names.Load(id); return ok && isFull(host) }
		}
		r.alter = func(host string, n *Node) {
			names.Store(n.ServerID(), host)
			n.disk.free = func(string) (int64, error) {
				if isFull(host) {
					return 1 << 20, nil
				}
				return 1 << 40, nil
			}
		}
		r.mesh(3)
		fill := func(hosts ...string) {
			full.Store(hosts)
			time.Sleep(15 * time.Second)
		}
		for _, roomy := range []string{"h3", "h1", "h2"} {
			fill(slices.DeleteFunc([]string{"h1", "h2", "h3"}, func(h string) bool { return h == roomy })...)
			if got := r.leader().name; got != roomy {
				t.Errorf("%s leads, and only %s has room", got, roomy)
			}
		}
		fill("h1", "h2", "h3")
		before := r.leader()
		term := before.node.Term()
		time.Sleep(5 * time.Minute)
		if after := r.leader(); after != before || after.node.Term() != term {
			t.Errorf("all disks are low, and terms go from %d to %d", term, after.node.Term())
		}
	})
}

func TestSingleServerStaysLeaderOnALowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.tune = func(c *Config) { c.LowSpace = 1 << 62 }
		h := r.found("h1")
		time.Sleep(time.Minute)
		mustPut(t, h.node, "k", "v")
	})
}
