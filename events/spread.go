package events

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
	paths           map[string]*serverDeliveryState // delivery state of each reachable server, including the connected one, by name
	lastRequest     uint64                          // id of the last request for acknowledgements; counts up from a random start
	staleUpTo       uint64                          // ignore acks for requests up to this id: links between servers have changed since
	reachesAll      bool                            // there is a path to every server of the cluster
}

// serverDeliveryState is the delivery state of one server for as long as the route to it stays unbroken.
type serverDeliveryState struct {
	route   uint64         // id of the NATS route to this server; 0 if the publisher is connected to it directly
	gapEnd  uint64         // the server was unreachable for events up to this seq; 0 if it has missed none
	receipt receiptRequest // the latest request that the server has acknowledged; reset when routes change
	started time.Time      // when the server started; zero until it has answered
}

// applyReceipt records a NATS server's acknowledgement. It reports whether the connections between servers have changed. In
// that case earlier acknowledgements are void, and the caller must request new ones.
func (s *deliveryTracker) applyReceipt(r deliveryReceipt, sent uint64, now time.Time) (changed bool) {
	if r.Server == s.connectedServer {
		changed = s.updateReachableServers(r, sent)
	}
	p := s.paths[r.Server]
	if p == nil {
		return changed
	}
	p.started = now.Add(-time.Duration(r.UptimeMS) * time.Millisecond)
	if r.Ask.Number > s.staleUpTo && r.Ask.Number <= s.lastRequest {
		p.receipt = r.Ask
		s.updateLedger()
	}
	return changed
}

// updateReachableServers updates which NATS servers our events can reach, from the list of peers that our own server has
// reported. A peer whose connection is new may have missed events. It is marked for a resend, unless it has already
// acknowledged everything sent so far.
func (s *deliveryTracker) updateReachableServers(r deliveryReceipt, sent uint64) (changed bool) {
	next := map[string]*serverDeliveryState{}
	keep := func(name string, route uint64) {
		p := s.paths[name]
		if p == nil || p.route != route {
			p, changed = &serverDeliveryState{route: route}, true
			if s.ledger.receivedUpTo(name) < sent {
				p.gapEnd = sent
			}
		}
		next[name] = p
	}

	for name, route := range r.Routes {
		keep(name, route)
	}
	keep(s.connectedServer, 0)

	changed = changed || len(next) != len(s.paths)
	s.paths, s.reachesAll = next, len(next) >= r.Servers
	if changed {
		s.invalidateRequests()
	}
	return changed
}

// nextReceiptRequest builds a message that asks the servers to acknowledge all events up to the given seq.
func (s *deliveryTracker) nextReceiptRequest(sent uint64) receiptRequest {
	s.lastRequest++
	return receiptRequest{Number: s.lastRequest, Seq: sent}
}

// invalidateRequests marks all earlier requests for acknowledgements as stale, and forgets their answers.
func (s *deliveryTracker) invalidateRequests() {
	s.staleUpTo = s.lastRequest
	for _, p := range s.paths {
		p.receipt = receiptRequest{}
	}
}

// updateLedger advances the record of how far each server has received our events. A remote server's acknowledgement is
// trusted only after our own server has answered the same request. That answer would reveal a reconnect between the two,
// during which events could have been lost.
func (s *deliveryTracker) updateLedger() {
	l := s.ledger
	floor := uint64(maxSeq)
	for name, p := range s.paths {
		if p.gapEnd == 0 && p.receipt.Number <= s.paths[s.connectedServer].receipt.Number {
			l.Taken[name] = max(l.receivedUpTo(name), p.receipt.Seq)
		}
		floor = min(floor, l.receivedUpTo(name))
	}
	if s.reachesAll { // the whole cluster is reachable, so forget servers that are no longer part of it
		maps.DeleteFunc(l.Taken, func(name string, _ uint64) bool { return s.paths[name] == nil })
		l.Floor = max(l.Floor, floor)
	}
}

// allAnswered reports whether every reachable server has acknowledged the events up to seq.
func (s *deliveryTracker) allAnswered(seq uint64) bool {
	for _, p := range s.paths {
		if p.receipt.Seq < seq {
			return false
		}
	}
	return true
}

// serversWithGaps returns the delivery state of the servers that have missed events, by server name.
func (s *deliveryTracker) serversWithGaps() map[string]*serverDeliveryState {
	gaps := maps.Clone(s.paths)
	maps.DeleteFunc(gaps, func(_ string, p *serverDeliveryState) bool { return p.gapEnd == 0 })
	return gaps
}

// markGapsFilled records that the given servers have been sent the events that they missed. It is safe even if a server has
// reconnected during the resend. A reconnect creates a fresh state object, so clearing the old object leaves the new gap on
// record.
func (s *deliveryTracker) markGapsFilled(gaps map[string]*serverDeliveryState) {
	for _, p := range gaps {
		p.gapEnd = 0
	}
	s.invalidateRequests()
}
