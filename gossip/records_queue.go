package gossip

import (
	"math"
	"sync"
	"time"
)

// recordQueue holds the vitals that this host passes on: the least sent first, and of those the
// newest. A host's newer record replaces its older one. memberlist's queue does the same for
// messages of any size with a tree, which made it the largest cost of an idle agent in a large
// mesh. It is safe for concurrent use; its lock is a leaf.
type recordQueue struct {
	hosts  func() int
	repeat int // times the number of digits of hosts is how often a record is sent

	mu     sync.Mutex
	byHost map[uint64]*queuedRecord
	bySent [][]*queuedRecord // by how often they were sent
}

type queuedRecord struct {
	entry
	sent, at int // its place in bySent
}

func newRecordQueue(hosts func() int, repeat int) *recordQueue {
	return &recordQueue{hosts: hosts, repeat: repeat, byHost: map[uint64]*queuedRecord{}}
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
		q.unlist(r)
	}
	r.entry = e
	q.list(r, 0)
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
	limit := q.repeat * int(math.Ceil(math.Log10(float64(q.hosts()+1))))
	for _, r := range taken {
		b = appendRecord(b, r.entry, now)
		if q.unlist(r); r.sent+1 < limit {
			q.list(r, r.sent+1)
		} else {
			delete(q.byHost, r.host)
		}
	}
	return b
}

func (q *recordQueue) list(r *queuedRecord, sent int) {
	for len(q.bySent) <= sent {
		q.bySent = append(q.bySent, nil)
	}
	r.sent, r.at = sent, len(q.bySent[sent])
	q.bySent[sent] = append(q.bySent[sent], r)
}

func (q *recordQueue) unlist(r *queuedRecord) {
	list := q.bySent[r.sent]
	last := list[len(list)-1]
	list[r.at], last.at = last, r.at
	list[len(list)-1] = nil
	q.bySent[r.sent] = list[:len(list)-1]
}
