package gossip

import (
	"math"
	"sync"
	"time"
)

// recordQueue holds the vitals records that this host relays. It yields the least-sent records first, and among those
// the newest. A host's newer record replaces its older one. memberlist's queue does the same with a tree, which was the
// largest cost of an idle agent in a large mesh. recordQueue is safe for concurrent use, and takes no other lock while
// it holds its own.
type recordQueue struct {
	hosts          func() int
	retransmitMult int // a record is sent this many times per decimal digit of the host count

	mu     sync.Mutex
	byHost map[uint64]*queuedRecord
	bySent [][]*queuedRecord // queued records, indexed by how many times they have been sent
}

type queuedRecord struct {
	entry
	sent, at int // the record's position in the queue: bySent[sent][at]
}

func newRecordQueue(hosts func() int, repeat int) *recordQueue {
	return &recordQueue{hosts: hosts, retransmitMult: repeat, byHost: map[uint64]*queuedRecord{}}
}

func (q *recordQueue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.byHost)
}

func (q *recordQueue) add(e entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r := q.byHost[e.host]
	if r == nil {
		r = &queuedRecord{}
		q.byHost[e.host] = r
	} else {
		q.removeFromBucket(r)
	}
	r.entry = e
	q.addToBucket(r, 0)
}

// appendTo appends up to n records to b, with their ages at now, and counts them as sent.
func (q *recordQueue) appendTo(b []byte, n int, now time.Time) []byte {
	q.mu.Lock()
	defer q.mu.Unlock()
	var taken []*queuedRecord
	for _, list := range q.bySent {
		for i := len(list) - 1; i >= 0 && len(taken) < n; i-- {
			taken = append(taken, list[i])
		}
	}

	limit := q.retransmitMult * int(math.Ceil(math.Log10(float64(q.hosts()+1))))
	for _, r := range taken {
		b = appendRecord(b, r.entry, now)
		if q.removeFromBucket(r); r.sent+1 < limit {
			q.addToBucket(r, r.sent+1)
		} else {
			delete(q.byHost, r.host)
		}
	}
	return b
}

func (q *recordQueue) addToBucket(r *queuedRecord, sent int) {
	for len(q.bySent) <= sent {
		q.bySent = append(q.bySent, nil)
	}
	r.sent, r.at = sent, len(q.bySent[sent])
	q.bySent[sent] = append(q.bySent[sent], r)
}

func (q *recordQueue) removeFromBucket(r *queuedRecord) {
	list := q.bySent[r.sent]
	last := list[len(list)-1]
	list[r.at], last.at = last, r.at
	list[len(list)-1] = nil
	q.bySent[r.sent] = list[:len(list)-1]
}
