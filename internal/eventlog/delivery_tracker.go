package eventlog

import (
	"maps"
	"time"
)

// deliveryTracker tracks, for one connection, which of this host's events have reached which embedded NATS server. A route
// between servers delivers messages in order, and loses some only when it breaks. So when a server acknowledges a request,
// it has all events that were sent over the same route before that request.
//
// The tracker is pure bookkeeping: it does no I/O and reads no clock.
type deliveryTracker struct {
	ledger          *deliveryLedger
	connectedServer string                          // name of the connected server
	servers         map[string]*serverDeliveryState // delivery state of each reachable server, including the connected one, by name
	lastRequest     uint64                          // id of the last request for acknowledgements; counts up from a random start
	staleUpTo       uint64                          // ignore acks for requests up to this id: links between servers have changed since
	reachesAll      bool                            // there is a path to every server of the cluster
}

// serverDeliveryState is the delivery state of one server for as long as the route to it stays unbroken.
type serverDeliveryState struct {
	route     uint64             // id of the NATS route to this server; 0 if the publisher is connected to it directly
	gapEnd    uint64             // the server was unreachable for events up to this seq; 0 if it has missed none
	lastAcked deliveryAckRequest // the latest request that the server has acknowledged; reset when routes change
	started   time.Time          // when the server started; zero until it has answered
}

// applyAck records a NATS server's acknowledgement. It reports whether the connections between servers have changed. In
// that case earlier acknowledgements are void, and the caller must request new ones.
func (t *deliveryTracker) applyAck(r deliveryAck, lastSentSeq uint64, now time.Time) (changed bool) {
	if r.Server == t.connectedServer {
		changed = t.updateReachableServers(r, lastSentSeq)
	}
	p := t.servers[r.Server]
	if p == nil {
		return changed
	}
	p.started = now.Add(-time.Duration(r.UptimeMS) * time.Millisecond)
	if r.Ask.Number > t.staleUpTo && r.Ask.Number <= t.lastRequest {
		p.lastAcked = r.Ask
		t.advanceDeliveredSeqs()
	}
	return changed
}

// updateReachableServers updates which NATS servers our events can reach, from the list of peers that our own server has
// reported. A peer whose connection is new may have missed events. It is marked for a resend, unless it has already
// acknowledged everything sent so far.
func (t *deliveryTracker) updateReachableServers(r deliveryAck, lastSentSeq uint64) (changed bool) {
	next := map[string]*serverDeliveryState{}
	keep := func(name string, route uint64) {
		p := t.servers[name]
		if p == nil || p.route != route {
			p, changed = &serverDeliveryState{route: route}, true
			if t.ledger.receivedUpTo(name) < lastSentSeq {
				p.gapEnd = lastSentSeq
			}
		}
		next[name] = p
	}

	for name, route := range r.Routes {
		keep(name, route)
	}
	keep(t.connectedServer, 0)

	changed = changed || len(next) != len(t.servers)
	t.servers, t.reachesAll = next, len(next) >= r.Servers
	if changed {
		t.invalidateRequests()
	}
	return changed
}

// nextAckRequest builds a message that asks the servers to acknowledge all events up to the given seq.
func (t *deliveryTracker) nextAckRequest(lastSentSeq uint64) deliveryAckRequest {
	t.lastRequest++
	return deliveryAckRequest{Number: t.lastRequest, Seq: lastSentSeq}
}

// invalidateRequests marks all earlier requests for acknowledgements as stale, and forgets their answers.
func (t *deliveryTracker) invalidateRequests() {
	t.staleUpTo = t.lastRequest
	for _, p := range t.servers {
		p.lastAcked = deliveryAckRequest{}
	}
}

// advanceDeliveredSeqs advances the record of how far each server has received our events. A remote server's acknowledgement is
// trusted only after our own server has answered the same request. That answer would reveal a reconnect between the two,
// during which events could have been lost.
func (t *deliveryTracker) advanceDeliveredSeqs() {
	l := t.ledger
	floor := uint64(maxSeq)
	for name, p := range t.servers {
		if p.gapEnd == 0 && p.lastAcked.Number <= t.servers[t.connectedServer].lastAcked.Number {
			l.Taken[name] = max(l.receivedUpTo(name), p.lastAcked.Seq)
		}
		floor = min(floor, l.receivedUpTo(name))
	}
	if t.reachesAll { // the whole cluster is reachable, so forget servers that are no longer part of it
		maps.DeleteFunc(l.Taken, func(name string, _ uint64) bool { return t.servers[name] == nil })
		l.Floor = max(l.Floor, floor)
	}
}

// allAnswered reports whether every reachable server has acknowledged the events up to seq.
func (t *deliveryTracker) allAnswered(seq uint64) bool {
	for _, p := range t.servers {
		if p.lastAcked.Seq < seq {
			return false
		}
	}
	return true
}

// serversMissingEvents returns the delivery state of the servers that have missed events, by server name.
func (t *deliveryTracker) serversMissingEvents() map[string]*serverDeliveryState {
	gaps := maps.Clone(t.servers)
	maps.DeleteFunc(gaps, func(_ string, p *serverDeliveryState) bool { return p.gapEnd == 0 })
	return gaps
}

// markMissedEventsResent records that the given servers have been sent the events that they missed. It is safe even if a server has
// reconnected during the resend. A reconnect creates a fresh state object, so clearing the old object leaves the new gap on
// record.
func (t *deliveryTracker) markMissedEventsResent(servers map[string]*serverDeliveryState) {
	for _, p := range servers {
		p.gapEnd = 0
	}
	t.invalidateRequests()
}
