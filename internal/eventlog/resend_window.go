package eventlog

import "time"

// maxOverlapEvents is how many confirmed events are sent again after a reconnection, at most.
const maxOverlapEvents = 1024

// resendWindow remembers the last few batches that a connection has sent, so that the next connection can repeat them. A
// dying server may confirm events without forwarding them. The window is measured by when batches were confirmed, not by
// when events were recorded. Otherwise a large burst of events would be resent in full after every disconnect.
type resendWindow struct {
	span    time.Duration
	batches []confirmedBatch // oldest first
}

// confirmedBatch is the first event of a batch, and when the batch was confirmed.
type confirmedBatch struct {
	firstSeq    uint64
	confirmedAt time.Time
}

// addBatch records that a batch was confirmed, given the seq of its first event. It drops the batches that have left the
// window.
func (w *resendWindow) addBatch(first uint64, now time.Time) {
	w.batches = append(w.batches, confirmedBatch{first, now})
	for now.Sub(w.batches[0].confirmedAt) >= w.span && len(w.batches) > 1 || first-w.batches[0].firstSeq >= maxOverlapEvents {
		w.batches = w.batches[1:]
	}
}

// restart resets the window for a new connection that starts sending at the given seq.
func (w *resendWindow) restart(next uint64, now time.Time) { w.batches = []confirmedBatch{{next, now}} }

// resumeSeq is the seq to start from on a new connection.
func (p *Publisher) resumeSeq() (next uint64) {
	switch {
	case p.cfg.Overlap == 0:
		return p.cursor.seq + 1
	case len(p.overlap.batches) > 0:
		next = p.overlap.batches[0].firstSeq
	default:
		next = p.initialResumeSeq()
	}
	p.overlap.restart(next, time.Now())
	return next
}

// initialResumeSeq returns where to resume publishing after the agent has restarted. As after any reconnect, the last
// cfg.Overlap of published events is repeated. When they were sent is not stored on disk, so the events' own timestamps are
// used instead.
func (p *Publisher) initialResumeSeq() uint64 {
	next := p.cursor.seq + 1
	if p.cursor.seq == 0 {
		return next
	}

	low := next - min(next-1, maxOverlapEvents)
	type timedSeq struct {
		seq uint64
		ns  int64
	}
	var seen []timedSeq
	err := p.cfg.Recorder.ring.read(low, func(r ringRecord) bool {
		if r.seq < next {
			seen = append(seen, timedSeq{r.seq, r.unixNS})
		}
		return r.seq < next
	})
	if err != nil || len(seen) == 0 {
		return next
	}

	newest := seen[len(seen)-1].ns
	for _, a := range seen {
		if a.ns >= newest-int64(p.cfg.Overlap) {
			return a.seq
		}
	}
	return next
}
