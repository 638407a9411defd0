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
// and then passes it on with [Pool.SetSharedMessages].

const (
	// MaxSharedMessageSize is the maximum size in bytes of an application message passed to [Pool.SetSharedMessages]. It leaves space in the packet
	// for other gossip.
	MaxSharedMessageSize = 1100
	// maxTotalSharedBytes limits the total bytes of application messages accepted from another host in one state sync.
	maxTotalSharedBytes = 256 << 10

	sharedMsg = 0xF3
)

// sharedMessageStore holds the application messages that this host gossips to all others, and their broadcast queue. No other lock is
// taken while its lock is held.
type sharedMessageStore struct {
	mu        sync.Mutex
	messages  [][]byte
	onReceive func([]byte)
	queue     *broadcastQueue
}

// SetSharedMessages replaces the set of application messages that this host gossips to all others. New messages are broadcast at once,
// and the whole set is sent in every state sync. Messages longer than MaxSharedMessageSize are dropped.
func (p *Pool) SetSharedMessages(messages [][]byte) {
	store := &p.table.sharedMessages
	messages = slices.DeleteFunc(slices.Clone(messages), func(b []byte) bool { return len(b) > MaxSharedMessageSize })
	store.mu.Lock()
	before := store.messages
	store.messages = messages
	store.mu.Unlock()
	for _, b := range messages {
		if !slices.ContainsFunc(before, func(o []byte) bool { return string(o) == string(b) }) {
			store.queue.QueueBroadcast(&sharedMessageBroadcast{append([]byte{sharedMsg}, b...)})
		}
	}
}

// OnSharedMessage sets the callback for application messages that other hosts gossip; call it before Run. A message may arrive many
// times, and anyone with the gossip key can forge one. The callback must not block.
func (p *Pool) OnSharedMessage(handler func([]byte)) {
	store := &p.table.sharedMessages
	store.mu.Lock()
	defer store.mu.Unlock()
	store.onReceive = handler
}

func (s *sharedMessageStore) callReceiveHandler(b []byte) {
	s.mu.Lock()
	handler := s.onReceive
	s.mu.Unlock()
	if handler != nil && len(b) <= MaxSharedMessageSize {
		handler(b)
	}
}

// appendEncodedMessages encodes this host's shared messages for a state sync and appends them to b. The total length comes first, then
// each message with a length prefix.
func (s *sharedMessageStore) appendEncodedMessages(b []byte) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []byte
	for _, note := range s.messages {
		all = append(binary.BigEndian.AppendUint16(all, uint16(len(note))), note...)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(all)))
	return append(b, all...)
}

// receiveEncodedMessages decodes the shared messages at the start of b, passes each to the callback, and returns the
// remaining bytes. It returns false if a length is invalid; the input is untrusted.
func (s *sharedMessageStore) receiveEncodedMessages(b []byte) (rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, false
	}
	size := int64(binary.BigEndian.Uint32(b))
	if b = b[4:]; size > maxTotalSharedBytes || size > int64(len(b)) {
		return nil, false
	}
	list, rest := b[:size], b[size:]
	for len(list) >= 2 {
		one := int(binary.BigEndian.Uint16(list))
		if list = list[2:]; one > len(list) {
			return nil, false
		}
		s.callReceiveHandler(list[:one])
		list = list[one:]
	}
	return rest, len(list) == 0
}

// sharedMessageBroadcast is one application message in the broadcast queue.
type sharedMessageBroadcast struct{ message []byte }

func (b *sharedMessageBroadcast) Message() []byte { return b.message }
func (b *sharedMessageBroadcast) Finished()       {}

// Name returns the content as the key in the queue, so that the same message is not queued twice.
func (b *sharedMessageBroadcast) Name() string { return strconv.Quote(string(b.message)) }

func (b *sharedMessageBroadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*sharedMessageBroadcast)
	return ok && string(o.message) == string(b.message)
}
