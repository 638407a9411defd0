package events

import (
	"maps"
	"time"
)

// spread follows which events of this host have reached which of the mesh's own servers, for one
// connection. A route passes messages on in order, and loses some only when it breaks. So a receipt
// from a server proves all events that were sent over the same route before the ask.
//
// It does no I/O and reads no clock.
type spread struct {
	ledger *ledger
	own    string           // the server of the connection
	paths  map[string]*path // to each server that the events reach now, own included
	asked  uint64           // the number of the last ask; each connection starts at a random one
	stale  uint64           // asks up to this one were made before the last change of the paths
	whole  bool             // there is a path to every server of the cluster
}

// path is one unbroken way to a server.
type path struct {
	route   uint64     // the id of its route; 0 for the server of the connection
	gapEnd  uint64     // the last event from before the path that must be sent again; 0: none
	receipt receiptAsk // the last ask that the server has answered, unless it is stale
	started time.Time  // of the server; zero until it has answered
}

// hear takes a receipt. sent is the last event that was sent on this connection or before it. It
// reports whether the paths have changed, so that all servers must be asked again.
func (s *spread) hear(r receipt, sent uint64, now time.Time) (changed bool) {
	if r.Server == s.own {
		changed = s.follow(r, sent)
	}
	p := s.paths[r.Server]
	if p == nil {
		return changed
	}
	p.started = now.Add(-time.Duration(r.UptimeMS) * time.Millisecond)
	if r.Ask.Number > s.stale && r.Ask.Number <= s.asked {
		p.receipt = r.Ask
		s.credit()
	}
	return changed
}

// follow makes the paths those of a receipt from the server of the connection.
func (s *spread) follow(r receipt, sent uint64) (changed bool) {
	next := map[string]*path{}
	keep := func(name string, route uint64) {
		p := s.paths[name]
		if p == nil || p.route != route {
			p, changed = &path{route: route}, true
			if s.ledger.taken(name) < sent {
				p.gapEnd = sent
			}
		}
		next[name] = p
	}
	for name, route := range r.Routes {
		keep(name, route)
	}
	keep(s.own, 0)
	changed = changed || len(next) != len(s.paths)
	s.paths, s.whole = next, len(next) >= r.Servers
	if changed {
		s.newRound()
	}
	return changed
}

// ask returns the next ask, which follows the event sent.
func (s *spread) ask(sent uint64) receiptAsk {
	s.asked++
	return receiptAsk{Number: s.asked, Seq: sent}
}

// newRound makes all asks so far stale.
func (s *spread) newRound() {
	s.stale = s.asked
	for _, p := range s.paths {
		p.receipt = receiptAsk{}
	}
}

// credit enters the receipts into the ledger. A receipt counts only once the server of the
// connection has answered the same ask, which shows that the route was still the same.
func (s *spread) credit() {
	l := s.ledger
	floor := uint64(maxSeq)
	for name, p := range s.paths {
		if p.gapEnd == 0 && p.receipt.Number <= s.paths[s.own].receipt.Number {
			l.Taken[name] = max(l.taken(name), p.receipt.Seq)
		}
		floor = min(floor, l.taken(name))
	}
	if s.whole { // any other server has left the cluster
		maps.DeleteFunc(l.Taken, func(name string, _ uint64) bool { return s.paths[name] == nil })
		l.Floor = max(l.Floor, floor)
	}
}

// answered reports whether every server with a path has given a receipt for seq.
func (s *spread) answered(seq uint64) bool {
	for _, p := range s.paths {
		if p.receipt.Seq < seq {
			return false
		}
	}
	return true
}

// gaps returns the paths that lack events, by server.
func (s *spread) gaps() map[string]*path {
	gaps := maps.Clone(s.paths)
	maps.DeleteFunc(gaps, func(_ string, p *path) bool { return p.gapEnd == 0 })
	return gaps
}

// filled notes that the gaps have been sent again. A path that has broken since is no longer in use.
func (s *spread) filled(gaps map[string]*path) {
	for _, p := range gaps {
		p.gapEnd = 0
	}
	s.newRound()
}
