package state_test

import (
	"bytes"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
)

func TestUnfreezeEpochOnlyIncreases(t *testing.T) {
	w := newWorld(t)
	for _, c := range []struct{ epoch, want uint64 }{{3, 3}, {2, 3}, {3, 3}, {7, 7}} {
		if r := w.Apply(Command{Thaw: &Thaw{Epoch: c.epoch, By: "h1"}}); r.Err != nil {
			t.Fatal(r.Err)
		}
		if got := w.State.LastThaw(); got.Epoch != c.want {
			t.Errorf("after a thaw of epoch %d it is %d, want %d", c.epoch, got.Epoch, c.want)
		}
	}
	if r := w.Apply(Command{Thaw: &Thaw{Epoch: 9, By: "No Name"}}); r.Err == nil {
		t.Error("a thaw by nobody was taken")
	}
	var b bytes.Buffer
	if err := w.State.Write(&b); err != nil {
		t.Fatal(err)
	}
	if s, err := Read(&b); err != nil || s.LastThaw() != (Thaw{Epoch: 7, By: "h1"}) {
		t.Errorf("read back: %v, %v", s.LastThaw(), err)
	}
}
