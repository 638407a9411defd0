package eventlog

import "time"

// Bounds of a batch, in bytes of records. A batch holds one event at least.
const (
	minBatch = 2 << 10
	maxBatch = 32 << 10
)

// batchTime is how long a batch may occupy the uplink. Gossip, reports and other traffic
// wait behind it.
const batchTime = 100 * time.Millisecond

// batchPacer sizes the batches of one connection by how long the server took to confirm earlier ones. The publisher sends
// one batch at a time and then pauses for as long as the batch occupied the link, so that a backlog uses at most half of a
// slow uplink.
type batchPacer struct {
	size int           // bytes of the next batch
	rtt  time.Duration // shortest confirmation time so far, taken as the round trip without any data
}

// newBatchPacer returns a pacer that starts with the smallest batch size. rtt is the round-trip time without data.
func newBatchPacer(rtt time.Duration) batchPacer { return batchPacer{size: minBatch, rtt: rtt} }

// recordBatch adapts the batch size, given the size of the last batch and how long its confirmation took. It returns how
// long to pause before the next batch.
func (p *batchPacer) recordBatch(bytes int, took time.Duration) (pause time.Duration) {
	p.rtt = min(p.rtt, took)
	busy := took - p.rtt
	fits := maxBatch
	if busy > 0 {
		fits = int(min(float64(bytes)*float64(batchTime)/float64(busy), maxBatch))
	}
	p.size = max(minBatch, min(fits, 2*p.size))
	return busy
}
