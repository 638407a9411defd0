package consensus

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// breakState gives a server a state on which put panics, and returns the state that it had. The tree
// of tokens in the new state is a nil pointer.
func breakState(n *Node) *state.State {
	broken := *n.State()
	tree := reflect.ValueOf(&broken).Elem().FieldByName("tokens").FieldByName("untyped").FieldByName("hidden")
	*(*any)(tree.Addr().UnsafePointer()) = (*iradix.Tree[any])(nil)
	return n.machine.state.Swap(&broken)
}

// TestCommandThatPanicsIsNotProposed: the entry would halt every server (S14).
func TestCommandThatPanicsIsNotProposed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newRig(t).found("h1").node
		mustPut(t, n, "k", "v")
		synctest.Wait()
		last, sound := n.raft.Load().LastIndex(), breakState(n)
		err := put(t.Context(), n, "poison", "v")
		n.machine.state.Store(sound)
		if !errors.Is(err, ErrNoEncoding) || !errors.As(err, new(*panics.Error)) || n.raft.Load().LastIndex() != last {
			t.Errorf("%v; the log has grown from %d to %d", err, last, n.raft.Load().LastIndex())
		}
		mustPut(t, n, "next", "v")
	})
}

// TestEntryThatPanicsHaltsItsServer: one server panics on an entry that the others apply (S14). It
// halts and skips nothing. Without the bug it reaches the state of the others.
func TestEntryThatPanicsHaltsItsServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		leader := r.mesh(3)
		name := "h2"
		if r.hosts[name] == leader {
			name = "h3"
		}
		h := r.hosts[name]
		breakState(h.node)
		mustPut(t, leader.node, "poison", "v")
		err := <-h.done
		h.done <- nil
		if !errors.Is(err, ErrHalted) || !errors.As(err, new(*panics.Error)) {
			t.Errorf("run said %v", err)
		}
		h.node = nil
		mustPut(t, leader.node, "next", "v")

		h = r.start(name)
		eventually(t, time.Minute, "it has caught up", func() bool { return get(h.node, "next") == "v" })
		if !bytes.Equal(statetest.SnapshotOf(t, h.node.State()), statetest.SnapshotOf(t, leader.node.State())) {
			t.Error("the states differ")
		}
	})
}

type panicking struct{ raft.DiscardSnapshotSink }

func (*panicking) Read([]byte) (int, error)  { panic("poison") }
func (*panicking) Write([]byte) (int, error) { panic("poison") }

// TestSnapshotThatPanicsIsAnError: raft then keeps its log and its state (S14).
func TestSnapshotThatPanicsIsAnError(t *testing.T) {
	f := &fsm{publishedState: newPublishedState()}
	before := f.state.Load()
	if err := f.Restore(io.NopCloser(&panicking{})); !errors.As(err, new(*panics.Error)) || f.state.Load() != before {
		t.Errorf("restore: %v", err)
	}
	if err := (snapshot{before}).Persist(&panicking{}); !errors.As(err, new(*panics.Error)) {
		t.Errorf("persist: %v", err)
	}
}
