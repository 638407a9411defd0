package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleRaftLogIsCompacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		h := r.found("h1")
		mustPut(t, h.node, "k", "v")
		time.Sleep(2*logAge + time.Minute)
		first, _ := h.store.FirstIndex()
		if change := h.node.State().Revision(); first <= change {
			t.Errorf("the log begins at %d, and so has the change at %d", first, change)
		}
		time.Sleep(logAge)
		if now, _ := h.store.FirstIndex(); now != first {
			t.Error("an idle log was compacted again")
		}
		if err := h.end(); err != nil {
			t.Fatal(err)
		}
		if got := get(r.start("h1").node, "k"); got != "v" {
			t.Errorf("after a restart: %q", got)
		}
	})
}
