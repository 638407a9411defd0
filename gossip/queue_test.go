package gossip

import (
	"testing"
	"time"
)

// TestBroadcastQueueSendsAllMessagesAfterOneIsReplaced: broadcasts of one length are all sent, though the first has
// replaced the only one in the queue.
func TestBroadcastQueueSendsAllMessagesAfterOneIsReplaced(t *testing.T) {
	q := newBroadcastQueue(func() int { return 2 })
	for _, name := range []string{"a", "a", "b", "c"} {
		q.QueueBroadcast(&pendingBroadcast{7, []pendingAction{{hostHash(name), time.Now()}}})
	}
	if n, sent := q.NumQueued(), len(q.GetBroadcasts(0, 1400)); n != 3 || sent != 3 {
		t.Errorf("%d of 3 broadcasts are queued, %d were sent", n, sent)
	}
	for range urgentMult {
		q.GetBroadcasts(0, 1400)
	}
	if n := q.NumQueued(); n != 0 {
		t.Errorf("%d broadcasts are queued after all were repeated", n)
	}
}
