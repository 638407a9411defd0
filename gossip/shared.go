package gossip

import (
	"encoding/binary"
	"slices"
	"strconv"
	"sync"

	"github.com/hashicorp/memberlist"
)

// Shared messages are a few small application messages that every host must receive, such as a freeze of automatic actions.
// This package treats them as opaque bytes and does not relay them by itself. The application verifies a received message,
// and then passes it on with [Pool.Share].

const (
	// MaxNote is the maximum size in bytes of an application message passed to [Pool.Share]. It leaves space in the packet
	// for other gossip.
	MaxNote = 1100
	// maxNotes limits the total bytes of application messages accepted from another host in one state sync.
	maxNotes = 256 << 10

	noteMsg = 0xF3
)

// noteStore holds the application messages that this host gossips to all others, and their broadcast queue. No other lock is
// taken while its lock is held.
type noteStore struct {
	mu     sync.Mutex
	own    [][]byte
	onNote func([]byte)
	queue  *broadcastQueue
}

// Share replaces the set of application messages that this host gossips to all others. New messages are broadcast at once,
// and the whole set is sent in every state sync. Messages longer than MaxNote are dropped.
func (p *Pool) Share(list [][]byte) {
	n := &p.table.notes
	list = slices.DeleteFunc(slices.Clone(list), func(b []byte) bool { return len(b) > MaxNote })
	n.mu.Lock()
	before := n.own
	n.own = list
	n.mu.Unlock()
	for _, b := range list {
		if !slices.ContainsFunc(before, func(o []byte) bool { return string(o) == string(b) }) {
			n.queue.QueueBroadcast(&noteBroadcast{append([]byte{noteMsg}, b...)})
		}
	}
}

// OnNote sets the callback for application messages that other hosts gossip; call it before Run. A message may arrive many
// times, and anyone with the gossip key can forge one. The callback must not block.
func (p *Pool) OnNote(heard func([]byte)) {
	n := &p.table.notes
	n.mu.Lock()
	defer n.mu.Unlock()
	n.onNote = heard
}

func (n *noteStore) deliver(b []byte) {
	n.mu.Lock()
	heard := n.onNote
	n.mu.Unlock()
	if heard != nil && len(b) <= MaxNote {
		heard(b)
	}
}

// appendAll encodes this host's shared messages for a state sync and appends them to b. The total length comes first, then
// each message with a length prefix.
func (n *noteStore) appendAll(b []byte) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	var all []byte
	for _, note := range n.own {
		all = append(binary.BigEndian.AppendUint16(all, uint16(len(note))), note...)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(all)))
	return append(b, all...)
}

// decodeAndDeliverNotes decodes the shared messages at the start of b, passes each to the callback, and returns the
// remaining bytes. It returns false if a length is invalid; the input is untrusted.
func (n *noteStore) decodeAndDeliverNotes(b []byte) (rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, false
	}
	size := int64(binary.BigEndian.Uint32(b))
	if b = b[4:]; size > maxNotes || size > int64(len(b)) {
		return nil, false
	}
	list, rest := b[:size], b[size:]
	for len(list) >= 2 {
		one := int(binary.BigEndian.Uint16(list))
		if list = list[2:]; one > len(list) {
			return nil, false
		}
		n.deliver(list[:one])
		list = list[one:]
	}
	return rest, len(list) == 0
}

// noteBroadcast is one application message in the broadcast queue.
type noteBroadcast struct{ message []byte }

func (c *noteBroadcast) Message() []byte { return c.message }
func (c *noteBroadcast) Finished()       {}

// Name returns the content as the key in the queue, so that the same message is not queued twice.
func (c *noteBroadcast) Name() string { return strconv.Quote(string(c.message)) }

func (c *noteBroadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*noteBroadcast)
	return ok && string(o.message) == string(c.message)
}
