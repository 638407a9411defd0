package gossip

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// forgetAfter is how long a host's health record is kept and relayed after its last update. Even in the largest mesh,
	// the record counts as Unknown after half this time.
	forgetAfter = time.Hour
	// maxRecords limits the records that a holder of the gossip key can make a host store.
	maxRecords = 1 << 16
	// These multipliers set how often a broadcast is retransmitted. Urgent updates use 6, because memberlist's default of 4
	// was too low: in a five-host test, 1 update in 300 did not reach all hosts. With 6, all 600 did. Routine updates keep
	// the default, because the next one follows soon.
	urgentMult, routineMult = 6, 4
	// maxHostsForProbesOnly is the largest mesh that needs no routine broadcasts of health records, because probe replies carry the
	// records often enough. With 7 hosts, each host probes every other one at least every 9 s. The record in a reply is at
	// most 5 s old. Its age thus stays below the 15 s at which it would be stale.
	maxHostsForProbesOnly = 7
	// SmallMesh is the largest mesh in which a host does extra work for each host that joins or
	// fails. In a larger one that work would grow with the square of the size.
	SmallMesh = 32
)

// vitalsTable holds the newest known vitals of each host, and the queues of outgoing broadcasts. It starts no
// goroutine. It calls nothing while it holds its lock; the queues have their own locks and are used afterwards.
type vitalsTable struct {
	self  uint64
	hosts atomic.Int64 // number of hosts in the mesh; determines how often a message is retransmitted
	// onStateChange is called when a host's health flags (Vitals.Bits) change. The lock is not held.
	onStateChange func()

	mu        sync.Mutex
	entries   map[uint64]entry
	own       vitalsRecord // this host's last published record
	published bool         // this host has published its vitals at least once
	sampled   entry        // this host's latest sample; in a large mesh it may not be published yet

	urgent, routine *recordQueue
	sharedMessages  sharedMessageStore
	pending         pendingActions
}

func newVitalsTable(hostName string, onHealthChange func()) *vitalsTable {
	t := &vitalsTable{self: hostHash(hostName), onStateChange: onHealthChange, entries: make(map[uint64]entry)}
	t.own.epoch = 1
	n := func() int { return int(t.hosts.Load()) }
	t.urgent = newRecordQueue(n, urgentMult)
	t.routine = newRecordQueue(n, routineMult)
	t.sharedMessages.queue = newBroadcastQueue(n)
	t.pending.announced = map[uint64]map[uint64]time.Time{}
	t.pending.queue = newBroadcastQueue(n)
	return t
}

// publish stores this host's newest health report. It broadcasts the report if the health flags (Vitals.Bits) have changed,
// or if the refresh interval has passed.
func (t *vitalsTable) publish(v Vitals, now time.Time) {
	t.mu.Lock()
	changed := !t.published || t.own.bits != v.Bits
	v.Epoch, v.Seq = t.own.epoch, t.own.seq+1
	t.sampled = entry{vitalsRecord: v.toWireRecord(t.self), created: now}
	if every := RefreshInterval(int(t.hosts.Load())); !changed && every > SampleInterval && now.Sub(t.entries[t.self].created) < every {
		t.mu.Unlock()
		return
	}

	e := t.setOwnRecordLocked(t.sampled.vitalsRecord, now)
	t.mu.Unlock()
	t.enqueue(e, changed)
	if changed {
		t.onStateChange()
	}
}

func (t *vitalsTable) setOwnRecordLocked(r vitalsRecord, now time.Time) entry {
	e := entry{vitalsRecord: r, created: now}
	t.own, t.published = r, true
	t.entries[t.self] = e
	return e
}

// rebroadcastOwnVitals broadcasts this host's vitals again with priority. It is called after a join, because the vitals may
// have been published before the host joined.
func (t *vitalsTable) rebroadcastOwnVitals() {
	t.mu.Lock()
	e, ok := t.entries[t.self]
	t.mu.Unlock()
	if ok {
		t.enqueue(e, true)
	}
}

// receive merges health records from another host. A record that changes a host's health flags is always relayed. Other new
// records are relayed only if relayAll is true. It is false for a full state sync, whose sender has already broadcast them.
func (t *vitalsTable) receive(batch []entry, now time.Time, relayAll bool) {
	transition := false
	for _, e := range batch {
		update, changed := t.mergeReceivedRecord(e, now)
		if update.host != 0 && (relayAll || changed) {
			t.enqueue(update, changed)
		}
		transition = transition || changed
	}
	if transition {
		t.onStateChange()
	}
}

// mergeReceivedRecord merges one health record into the table. It returns the entry to relay, or a zero entry. It also
// reports whether the host's health flags (Vitals.Bits) have changed.
func (t *vitalsTable) mergeReceivedRecord(e entry, now time.Time) (update entry, changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.host == t.self {
		update = t.refuteRecordOfSelfLocked(e)
		return update, update.host != 0
	}

	if now.Sub(e.created) >= forgetAfter {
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

	best := mergeEntries(old, e)
	t.entries[e.host] = best
	if best.vitalsRecord == old.vitalsRecord {
		return entry{}, false
	}
	return best, best.bits != old.bits
}

// refuteRecordOfSelfLocked handles a record about this host that is forged or from an earlier run. It
// raises the epoch past that record, as SWIM does with incarnations, so a restarted host
// needs neither a wall clock nor a file.
func (t *vitalsTable) refuteRecordOfSelfLocked(e entry) entry {
	mine := entry{vitalsRecord: t.own, created: e.created}
	if e.vitalsRecord == t.own || compareEntries(e, mine) < 0 || e.epoch == math.MaxUint32 {
		return entry{}
	}
	t.own.epoch, t.own.seq = e.epoch+1, 0
	if !t.published {
		return entry{}
	}
	return t.setOwnRecordLocked(t.own, t.entries[t.self].created)
}

// get returns the newest vitals of a host and their age.
func (t *vitalsTable) get(host uint64, now time.Time) (Vitals, time.Duration, bool) {
	t.mu.Lock()
	e, ok := t.entries[host]
	if ok && host == t.self {
		e.gauges, e.created = t.sampled.gauges, t.sampled.created
	}
	t.mu.Unlock()
	if !ok {
		return Vitals{}, 0, false
	}
	return e.vitals(), max(now.Sub(e.created), 0), true
}

// dropExpired drops entries older than forgetAfter.
func (t *vitalsTable) dropExpired(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for h, e := range t.entries {
		if h != t.self && now.Sub(e.created) >= forgetAfter {
			delete(t.entries, h)
		}
	}
}

// appendAll appends every unexpired vitals record to b, for a full state exchange with another host.
func (t *vitalsTable) appendAll(b []byte, now time.Time) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.entries {
		if now.Sub(e.created) < forgetAfter {
			b = appendRecord(b, e, now)
		}
	}
	return b
}

// appendOwnRecord appends this host's own record, if it has published any.
func (t *vitalsTable) appendOwnRecord(b []byte, now time.Time) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.published {
		b = appendRecord(b, t.entries[t.self], now)
	}
	return b
}

// appendQueuedRecords appends up to maxBytes of queued health records to b. Urgent records come first. Routine ones follow only if
// includeRoutine is true.
func (t *vitalsTable) appendQueuedRecords(b []byte, maxBytes int, includeRoutine bool) []byte {
	now, end := time.Now(), len(b)+maxBytes
	if b = t.urgent.appendTo(b, maxBytes/recordSize, now); includeRoutine {
		b = t.routine.appendTo(b, (end-len(b))/recordSize, now)
	}
	return b
}

// enqueue queues a health record for broadcast. A very small mesh queues only urgent records, because probe replies deliver
// the others often enough.
func (t *vitalsTable) enqueue(e entry, urgent bool) {
	switch {
	case urgent:
		t.urgent.add(e)
	case t.hosts.Load() > maxHostsForProbesOnly:
		t.routine.add(e)
	}
}
