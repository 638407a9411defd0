package events

import (
	"maps"
	"time"
)

// deliveryTracker tracks, for one connection, which of this host's events have reached which embedded NATS server. A route
// between servers delivers messages in order, and loses some only when it breaks. So a server's receipt confirms all events
// that were sent over the same route before the request.
//
// It does no I/O and reads no clock.
type deliveryTracker struct {
	ledger          *deliveryLedger
	connectedServer string                          // name of the connected server
	paths           map[string]*serverDeliveryState // delivery state of each reachable server, including the connected one, by name
	lastRequest     uint64                          // number of the last receipt request; each connection starts at a random number
	staleUpTo       uint64                          // receipt requests up to this number predate the last change of routes
	reachesAll      bool                            // there is a path to every server of the cluster
}

// serverDeliveryState is the delivery state of one server for as long as the route to it stays unbroken.
type serverDeliveryState struct {
	route   uint64         // id of the NATS route; 0 for the connected server
	gapEnd  uint64         // last seq to resend, because it was sent before this route existed; 0 if none
	receipt receiptRequest // last request that the server has answered; zero if that request is stale
	started time.Time      // when the server started; zero until it has answered
}

// applyReceipt processes a receipt. sent is the seq of the last event sent so far. It reports whether the routes between
// servers have changed, in which case all servers must be asked for new receipts.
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

// updateReachableServers updates the set of reachable servers from the routes in a receipt of the connected server. A server behind a
// new route is marked as having missed events, unless it has confirmed all that were sent so far.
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

// nextReceiptRequest returns the next receipt request, which covers the events up to the given seq.
func (s *deliveryTracker) nextReceiptRequest(sent uint64) receiptRequest {
	s.lastRequest++
	return receiptRequest{Number: s.lastRequest, Seq: sent}
}

// invalidateRequests marks all earlier receipt requests as stale, and forgets their answers.
func (s *deliveryTracker) invalidateRequests() {
	s.staleUpTo = s.lastRequest
	for _, p := range s.paths {
		p.receipt = receiptRequest{}
	}
}

// updateLedger enters the receipts into the ledger. A receipt counts only once the connected server has answered the same
// request, which shows that the route was still the same.
func (s *deliveryTracker) updateLedger() {
	l := s.ledger
	floor := uint64(maxSeq)
	for name, p := range s.paths {
		if p.gapEnd == 0 && p.receipt.Number <= s.paths[s.connectedServer].receipt.Number {
			l.Taken[name] = max(l.receivedUpTo(name), p.receipt.Seq)
		}
		floor = min(floor, l.receivedUpTo(name))
	}
	if s.reachesAll { // all servers are reachable, so any other in the ledger has left the cluster
		maps.DeleteFunc(l.Taken, func(name string, _ uint64) bool { return s.paths[name] == nil })
		l.Floor = max(l.Floor, floor)
	}
}

// allAnswered reports whether every reachable server has given a receipt for seq.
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

// markGapsFilled records that the missed events have been sent again. If a server's route has broken meanwhile, the server
// has a new entry in s.paths, which is not affected.
func (s *deliveryTracker) markGapsFilled(gaps map[string]*serverDeliveryState) {
	for _, p := range gaps {
		p.gapEnd = 0
	}
	s.invalidateRequests()
}
