package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/testkit/consensustest"
)

func TestReadsAddNoRaftLogEntries(t *testing.T) {
	for _, c := range []struct{ voters, cut int }{{1, 0}, {3, 0}, {3, 1}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			leader := r.mesh(c.voters)
			for _, h := range r.hosts {
				if h != leader && c.cut > 0 {
					r.net.Isolate(addrOf(h.name))
					break
				}
			}
			if err := leader.node.ReadBarrier(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			before := leader.node.Status()
			for range 600 {
				if err := within(t, 10*time.Millisecond, leader.node.ReadBarrier); err != nil {
					t.Fatal(err)
				}
				time.Sleep(100 * time.Millisecond)
			}
			if after := leader.node.Status(); after.LogEnd != before.LogEnd || after.Term != before.Term {
				t.Errorf("%+v: a minute of reads took %d entries and %d terms", c, after.LogEnd-before.LogEnd, after.Term-before.Term)
			}
		})
	}
}

func TestIdleLeaderReadsAtOnceAndBusyLeaderPacesItsRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := newRig(t).mesh(1)
		read := func(times int) time.Duration {
			begun := time.Now()
			for range times {
				if err := leader.node.ReadBarrier(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			return time.Since(begun)
		}
		read(1)
		for range 2 {
			time.Sleep(time.Second)
			if took := read(barrierBurst); took != 0 {
				t.Errorf("the first reads of an idle leader took %s", took)
			}
			if took := read(100); took != 100*barrierWindow {
				t.Errorf("100 more reads took %s, want %s", took, 100*barrierWindow)
			}
		}
	})
}

// lateTransport holds back the answers to appends, as the kernel does for a paused process.
type lateTransport struct {
	*consensustest.Transport
	until *atomic.Pointer[chan struct{}]
}

func (l lateTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := l.Transport.AppendEntries(id, to, req, resp)
	if until := l.until.Load(); until != nil && string(l.LocalAddr()) == addrOf("h1") {
		<-*until
	}
	return err
}

func TestStaleResponsesDoNotConfirmLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var until atomic.Pointer[chan struct{}]
		r.tune = func(c *Config) { c.Transport = lateTransport{c.Transport.(*consensustest.Transport), &until} }
		old := r.mesh(3)
		term := old.node.Term()
		defer old.store.Hang()() // its loop cannot notice the next leader
		_ = within(t, time.Millisecond, func(ctx context.Context) error { return put(ctx, old.node, "k", "v") })
		arrive := make(chan struct{})
		until.Store(&arrive)
		time.Sleep(heartbeatInterval + 200*time.Millisecond)
		r.net.Isolate(addrOf(old.name))
		eventually(t, 8*time.Second, "another leader", func() bool { return r.hosts["h2"].node.Status().Leader || r.hosts["h3"].node.Status().Leader })

		time.AfterFunc(time.Millisecond, func() { close(arrive) })
		err := within(t, 500*time.Millisecond, func(ctx context.Context) error { return old.node.ConfirmLeadership(ctx, term) })
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a deposed leader that still takes itself for one: %v, want no answer", err)
		}
	})
}

// A client reads to learn whether its write took effect.
func TestReadWaitsForAWriteOfUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := newRig(t).mesh(3)
		time.AfterFunc(300*time.Millisecond, leader.store.Hang())
		if err := within(t, time.Millisecond, func(ctx context.Context) error { return put(ctx, leader.node, "k", "v") }); !errors.Is(err, ErrUnknownOutcome) {
			t.Fatal(err)
		}
		if err := leader.node.ReadBarrier(t.Context()); err != nil || get(leader.node, "k") != "v" {
			t.Errorf("read %q: %v", get(leader.node, "k"), err)
		}
	})
}
