package reflexer

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// TestHookWaitsALimitedTimeForAFreeSlot: a hook waits for a free slot only for a limited time, because the
// incident may be over by then.
func TestHookWaitsALimitedTimeForAFreeSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &hookRunner{consents: consents{allowRun: true}, slots: make(chan struct{}, 1)}
		n.slots <- struct{}{}
		begun := time.Now()
		o := ApprovedAction{PermittedAction: reflexes.PermittedAction{Do: intent.Action{Op: "run", Target: "/bin/true"}}}
		if _, err := n.run(t.Context(), o); !errors.Is(err, ErrNotDone) || time.Since(begun) != hookQueueTimeout {
			t.Errorf("after %s: %v", time.Since(begun), err)
		}
	})
}

func TestReactionsTakeNoSlotOfARepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &hookRunner{consents: consents{allowRun: true}, slots: make(chan struct{}, 1), reactionSlots: make(chan struct{}, 1)}
		n.reactionSlots <- struct{}{}
		o := ApprovedAction{PermittedAction: reflexes.PermittedAction{Do: intent.Action{Op: "run", Target: "/bin/true"}, Reaction: true}}
		if _, err := n.run(t.Context(), o); !errors.Is(err, ErrNotDone) {
			t.Errorf("with only the slot of a repair free: %v", err)
		}
	})
}
