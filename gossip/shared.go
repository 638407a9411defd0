package gossip

import (
	"encoding/binary"
	"slices"
	"strconv"
	"sync"

	"github.com/hashicorp/memberlist"
)

// Notes are a few small messages that every host must receive, such as a freeze of automatic actions. The pool's user
// interprets and verifies them. A host relays a note only after that user has passed the note to Share.

const (
	// MaxNote is the maximum size of one note in bytes, so that a note fits into a packet together with other messages.
	MaxNote = 1100
	// maxNotes bounds the total size of another host's notes, in bytes.
	maxNotes = 256 << 10

	noteMsg = 0xF3
)

// noteStore holds this host's notes and their broadcast queue. No other lock is taken while its lock is held.
type noteStore struct {
	mu     sync.Mutex
	own    [][]byte
	onNote func([]byte)
	queue  *broadcastQueue
}

// Share replaces this host's notes with list. They are included in every state exchange from now on, and new ones are
// broadcast at once. Notes longer than MaxNote are dropped.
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

// OnNote sets the callback for notes from other hosts; call it before Run. A note may
// arrive many times, and any holder of the gossip key can forge one. The callback must not
// block.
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

// appendAll appends this host's notes to b for a state exchange: the total length, and then each note with its own
// length.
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

// decodeAndDeliverNotes delivers the notes at the beginning of b to the callback, and returns the remaining bytes. ok is false if b
// is truncated. The input is untrusted, so every length is checked.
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

// noteBroadcast is a queued broadcast of one note.
type noteBroadcast struct{ message []byte }

func (c *noteBroadcast) Message() []byte { return c.message }
func (c *noteBroadcast) Finished()       {}

// Name identifies the note in the queue, so that the same note is not queued twice.
func (c *noteBroadcast) Name() string { return strconv.Quote(string(c.message)) }

func (c *noteBroadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*noteBroadcast)
	return ok && string(o.message) == string(c.message)
}
