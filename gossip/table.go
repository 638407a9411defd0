package gossip

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// forgetAfter bounds how long the vitals of a host that is gone go round.
	// It is twice the age at which they are unknown in any mesh.
	forgetAfter = time.Hour
	// maxRecords bounds the records that a holder of the key can make a host remember.
	maxRecords = 1 << 16
	// With memberlist's 4, one change of a member in 300 misses some host of five
	// until the next exchange; with 6, none of 600 was seen to. Refreshes of
	// vitals, of which another soon follows, keep to 4.
	urgentMult, routineMult = 6, 4
	// probedByAll is the largest mesh in which refreshes need no packets of their own. Each
	// host probes every other within two rounds of 750 ms a host, or 9 s, and gets its vitals
	// in the answer. A record published 5 s before that is still fresh.
	probedByAll = 7
	// SmallMesh is the largest mesh in which a host does extra work for each host that joins or
	// fails. In a larger one that work would grow with the square of the size.
	SmallMesh = 32
)

// table holds the newest vitals heard of each host and the queues of outgoing broadcasts.
// It owns no goroutine. Its lock is a leaf: nothing is called under it, and the queues,
// which have locks of their own, are used after it.
type table struct {
	self  uint64
	hosts atomic.Int64 // in the mesh; sets how often a message is repeated
	// transition is called, without the lock, when the bits of a host change.
	transition func()

	mu      sync.Mutex
	entries map[uint64]entry
	own     record // this host's last published record
	live    bool   // own has been published
	sampled entry  // this host's newest gauges, which in a large mesh are newer than own

	urgent, routine *recordQueue
	notes           notes
	pending         pendingActions
}

func newTable(name string, transition func()) *table {
	t := &table{self: hostHash(name), transition: transition, entries: make(map[uint64]entry)}
	t.own.epoch = 1
	n := func() int { return int(t.hosts.Load()) }
	t.urgent = newRecordQueue(n, urgentMult)
	t.routine = newRecordQueue(n, routineMult)
	t.notes.queue = newCastQueue(n)
	t.pending.heard = map[uint64]map[uint64]time.Time{}
	t.pending.queue = newCastQueue(n)
	return t
}

// publish makes v this host's newest vitals. It passes them on if the bits have changed, or if
// a refresh is due.
func (t *table) publish(v Vitals, now time.Time) {
	t.mu.Lock()
	changed := !t.live || t.own.bits != v.Bits
	v.Epoch, v.Seq = t.own.epoch, t.own.seq+1
	t.sampled = entry{record: v.record(t.self), born: now}
	if every := RefreshInterval(int(t.hosts.Load())); !changed && every > SampleInterval && now.Sub(t.entries[t.self].born) < every {
		t.mu.Unlock()
		return
	}
	e := t.setOwnLocked(t.sampled.record, now)
	t.mu.Unlock()
	t.queue(e, changed)
	if changed {
		t.transition()
	}
}

func (t *table) setOwnLocked(r record, now time.Time) entry {
	e := entry{record: r, born: now}
	t.own, t.live = r, true
	t.entries[t.self] = e
	return e
}

// announce passes this host's vitals on again, first in line: for a mesh joined
// after they were published.
func (t *table) announce() {
	t.mu.Lock()
	e, ok := t.entries[t.self]
	t.mu.Unlock()
	if ok {
		t.queue(e, true)
	}
}

// receive merges records from another host. With relay it passes on every newer record.
// Without relay it passes on only changes of state: the sender of a whole-state exchange
// has already spread the rest.
func (t *table) receive(batch []entry, now time.Time, relay bool) {
	transition := false
	for _, e := range batch {
		news, changed := t.receiveOne(e, now)
		if news.host != 0 && (relay || changed) {
			t.queue(news, changed)
		}
		transition = transition || changed
	}
	if transition {
		t.transition()
	}
}

// receiveOne returns the entry to pass on, if any, and whether it changes the state of a
// host.
func (t *table) receiveOne(e entry, now time.Time) (news entry, changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.host == t.self {
		news = t.refuteLocked(e)
		return news, news.host != 0
	}
	if now.Sub(e.born) >= forgetAfter {
		return entry{}, false
	}
	old, known := t.entries[e.host]
	if !known {
		if len(t.entries) >= maxRecords {
			return entry{}, false
		}
		t.entries[e.host] = e
		return e, e.bits != 0 || len(t.entries) <= SmallMesh
	}
	best := merge(old, e)
	t.entries[e.host] = best
	if best.record == old.record {
		return entry{}, false
	}
	return best, best.bits != old.bits
}

// refuteLocked handles a record about this host that is forged or from an earlier run. It
// raises the epoch past that record, as SWIM does with incarnations, so a restarted host
// needs neither a wall clock nor a file.
func (t *table) refuteLocked(e entry) entry {
	mine := entry{record: t.own, born: e.born}
	if e.record == t.own || order(e, mine) < 0 || e.epoch == math.MaxUint32 {
		return entry{}
	}
	t.own.epoch, t.own.seq = e.epoch+1, 0
	if !t.live {
		return entry{}
	}
	return t.setOwnLocked(t.own, t.entries[t.self].born)
}

// get returns the newest vitals of a host and their age.
func (t *table) get(host uint64, now time.Time) (Vitals, time.Duration, bool) {
	t.mu.Lock()
	e, ok := t.entries[host]
	if ok && host == t.self {
		e.gauges, e.born = t.sampled.gauges, t.sampled.born
	}
	t.mu.Unlock()
	if !ok {
		return Vitals{}, 0, false
	}
	return e.vitals(), max(now.Sub(e.born), 0), true
}

// forget drops entries older than forgetAfter.
func (t *table) forget(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for h, e := range t.entries {
		if h != t.self && now.Sub(e.born) >= forgetAfter {
			delete(t.entries, h)
		}
	}
}

// appendAll appends every record to b, for a whole-state exchange.
func (t *table) appendAll(b []byte, now time.Time) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.entries {
		if now.Sub(e.born) < forgetAfter {
			b = appendRecord(b, e, now)
		}
	}
	return b
}

// appendOwn appends this host's own record, if it has published any.
func (t *table) appendOwn(b []byte, now time.Time) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.live {
		b = appendRecord(b, t.entries[t.self], now)
	}
	return b
}

// appendQueued appends waiting records to b, changes of state first, while they
// fit into limit bytes. It appends refreshes of gauges only if refreshes is set.
func (t *table) appendQueued(b []byte, limit int, refreshes bool) []byte {
	now, end := time.Now(), len(b)+limit
	if b = t.urgent.appendTo(b, limit/recordSize, now); refreshes {
		b = t.routine.appendTo(b, (end-len(b))/recordSize, now)
	}
	return b
}

// queue passes e on, unless it is a refresh that probes carry to every host anyway.
func (t *table) queue(e entry, urgent bool) {
	switch {
	case urgent:
		t.urgent.add(e)
	case t.hosts.Load() > probedByAll:
		t.routine.add(e)
	}
}
