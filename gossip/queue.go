package gossip

import "github.com/hashicorp/memberlist"

// castQueue is a memberlist queue that is never empty. When a broadcast replaces the only
// one in a memberlist queue, the queue gives its id out again, and another broadcast of the
// same length then overwrites the new one before it is sent
// (https://github.com/hashicorp/memberlist/pull/263).
type castQueue struct {
	memberlist.TransmitLimitedQueue
}

func newCastQueue(hosts func() int) *castQueue {
	q := &castQueue{memberlist.TransmitLimitedQueue{NumNodes: hosts, RetransmitMult: urgentMult}}
	q.QueueBroadcast(ballast{})
	return q
}

// NumQueued returns how many broadcasts are still to be sent.
func (q *castQueue) NumQueued() int { return q.TransmitLimitedQueue.NumQueued() - 1 }

// ballast is a broadcast that fits into no packet, so it stays in its queue.
type ballast struct{}

var ballastBytes [1 << 16]byte

func (ballast) Message() []byte                       { return ballastBytes[:] }
func (ballast) Invalidates(memberlist.Broadcast) bool { return false }
func (ballast) Finished()                             {}
func (ballast) UniqueBroadcast()                      {}
