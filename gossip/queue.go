package gossip

import "github.com/hashicorp/memberlist"

// broadcastQueue is a memberlist broadcast queue that always holds a placeholder, to avoid a bug in memberlist. When a
// broadcast replaces the only one in a queue, the queue reuses its id. Another broadcast of the same length then
// overwrites the new one before it is sent (https://github.com/hashicorp/memberlist/pull/263).
type broadcastQueue struct {
	memberlist.TransmitLimitedQueue
}

func newBroadcastQueue(hosts func() int) *broadcastQueue {
	q := &broadcastQueue{memberlist.TransmitLimitedQueue{NumNodes: hosts, RetransmitMult: urgentMult}}
	q.QueueBroadcast(placeholderBroadcast{})
	return q
}

// NumQueued returns how many broadcasts are still to be sent.
func (q *broadcastQueue) NumQueued() int { return q.TransmitLimitedQueue.NumQueued() - 1 }

// placeholderBroadcast is a broadcast that fits into no packet, so it stays in its queue.
type placeholderBroadcast struct{}

var placeholderBytes [1 << 16]byte

func (placeholderBroadcast) Message() []byte                       { return placeholderBytes[:] }
func (placeholderBroadcast) Invalidates(memberlist.Broadcast) bool { return false }
func (placeholderBroadcast) Finished()                             {}
func (placeholderBroadcast) UniqueBroadcast()                      {}
