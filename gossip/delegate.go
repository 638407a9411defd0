package gossip

import (
	"encoding/binary"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
)

// The message types of the pool. Serf's own types start at 0, and only its leave and join messages are accepted. The
// mesh uses none of serf's events, queries, relays and key changes, and a holder of the gossip key must not be able to
// use them.
const (
	serfLeave   = 0
	serfJoin    = 1
	vitalsMsg   = 0xF1
	stateMarker = 0xF2
)

// delegate wraps serf's memberlist delegate, so that vitals travel in the same pool as membership. memberlist's own
// messages are sent first and serf's next, so vitals use only the space that is left in a packet.
//
// It is called by memberlist's goroutines, never under memberlist's node lock,
// and never blocks.
type delegate struct {
	serf  memberlist.Delegate
	table *vitalsTable
	log   *slog.Logger

	emptyPacketSpace atomic.Int64 // capacity of an empty packet: the highest limit passed to GetBroadcasts
	panicked         atomic.Bool
}

func (d *delegate) NodeMeta(limit int) []byte { return d.serf.NodeMeta(limit) }

// recoverFromPanic calls handle, and drops the message if handle panics. A crash would repeat, because other hosts
// would send the message again after the restart (S14).
func (d *delegate) recoverFromPanic(handle func()) {
	if err := panics.Catch(handle); err != nil && !d.panicked.Swap(true) {
		d.log.Error("gossip: a message is dropped; further ones are not logged", "error", err, "stack", panics.Stack(err))
	}
}

func (d *delegate) NotifyMsg(b []byte) { d.recoverFromPanic(func() { d.dispatchMessage(b) }) }

func (d *delegate) dispatchMessage(b []byte) {
	if len(b) == 0 {
		return
	}
	switch b[0] {
	case serfLeave, serfJoin:
		d.serf.NotifyMsg(b)
	case vitalsMsg:
		d.receiveVitals(b[1:], true)
	case sharedMsg:
		d.table.sharedMessages.callReceiveHandler(b[1:])
	case pendingMsg:
		if err := d.table.pending.handleMessage(b[1:], d.table.self, time.Now()); err != nil {
			d.log.Debug("pending actions not understood", "err", err)
		}
	}
}

func (d *delegate) receiveVitals(b []byte, relay bool) {
	now := time.Now()
	batch, err := decodeBatch(b, now)
	if err != nil {
		d.log.Debug("vitals not understood", "err", err)
		return
	}
	d.table.receive(batch, now, relay)
}

// GetBroadcasts returns the messages for the next gossip packet. Membership updates go first, then the pool's rare messages,
// and host health records fill the rest. The records are batched into one message, because the receiver queues only a
// limited number of messages. Routine health updates are only piggybacked on packets that are sent anyway.
func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	empty := max(d.emptyPacketSpace.Load(), int64(limit))
	d.emptyPacketSpace.Store(empty)

	out := d.serf.GetBroadcasts(overhead, limit)
	for _, m := range out {
		limit -= len(m) + overhead
	}

	for _, q := range []*broadcastQueue{d.table.sharedMessages.queue, d.table.pending.queue} {
		for _, m := range q.GetBroadcasts(overhead, limit) {
			out = append(out, m)
			limit -= len(m) + overhead
		}
	}

	space := limit - overhead - 1 - batchHeader
	if space < recordSize {
		return out
	}
	head := appendBatchHeader([]byte{vitalsMsg})
	if b := d.table.appendQueuedRecords(head, space, int64(limit) < empty); len(b) > len(head) {
		out = append(out, b)
	}
	return out
}

// LocalState returns the data for a push/pull sync with another host. It has three parts: serf's state with a length prefix,
// the application messages that this host shares, and the health records of all hosts.
func (d *delegate) LocalState(join bool) []byte {
	state := d.serf.LocalState(join)
	b := append([]byte{stateMarker}, binary.BigEndian.AppendUint32(nil, uint32(len(state)))...)
	b = d.table.sharedMessages.appendEncodedMessages(append(b, state...))
	b = appendBatchHeader(b)
	return d.table.appendAll(b, time.Now())
}

func (d *delegate) MergeRemoteState(b []byte, join bool) {
	d.recoverFromPanic(func() { d.mergeState(b, join) })
}

func (d *delegate) mergeState(b []byte, join bool) {
	const header = 5
	if len(b) < header || b[0] != stateMarker {
		d.log.Debug("state of another host not understood", "bytes", len(b))
		return
	}
	size := int64(binary.BigEndian.Uint32(b[1:]))
	if int64(len(b)) < header+size {
		d.log.Debug("state of another host is cut short", "bytes", len(b))
		return
	}

	if size > 0 {
		d.serf.MergeRemoteState(b[header:header+size], join)
	}

	rest, ok := d.table.sharedMessages.receiveEncodedMessages(b[header+size:])
	if !ok {
		d.log.Debug("notes of another host not understood", "bytes", len(b))
		return
	}
	d.receiveVitals(rest, false)
}

// pingDelegate adds this host's vitals to its answers to probes. Each host is probed about once a second, so vitals that
// gossip has missed arrive without extra packets.
type pingDelegate struct {
	*delegate
	roundTrips     *roundTripTable
	delayNextProbe func() // delays the next probe while this host lacks CPU time
}

func (p pingDelegate) AckPayload() []byte {
	return p.table.appendOwnRecord(appendBatchHeader(nil), time.Now())
}

func (p pingDelegate) NotifyPingComplete(n *memberlist.Node, took time.Duration, payload []byte) {
	p.roundTrips.record(n.Name, took, time.Now())
	if len(payload) > 0 {
		p.recoverFromPanic(func() { p.receiveVitals(payload, true) })
	}
	p.delayNextProbe()
}

// hookedTransport wraps the transport in order to install the pool's delegate in front of serf's. Serf builds its
// delegate inside serf.Create, and passes it to memberlist in a shared config. memberlist then calls FinalAdvertiseAddr
// before it starts any goroutine. That call is the only moment at which serf's delegate exists and nothing reads it
// yet, so it can be replaced without a data race.
type hookedTransport struct {
	memberlist.NodeAwareTransport
	install   func()
	installed bool
	slowdown  func() int
	hosts     func() int
}

func (t *hookedTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	if !t.installed {
		t.installed = true
		t.install()
	}
	return t.NodeAwareTransport.FinalAdvertiseAddr(ip, port)
}
