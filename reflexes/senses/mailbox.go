package senses

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// mailbox is a reflexes.Inbox that is safe for concurrent use. It also tracks the current facts of each sense, to limit
// their number and to make them unknown when the sense fails.
//
// Only one goroutine may call the take method; any goroutine may call the others. In the steady state they allocate nothing.
type mailbox struct {
	limit int // the most known facts that one sense may have
	ready chan struct{}

	mu      sync.Mutex
	inbox   *reflexes.Inbox
	known   map[factKey]knownFact
	sources []sourceStats
	scratch []reflexes.Fact // a scratch buffer for the facts to deliver
}

type factKey struct {
	id     reflexes.VarID
	target reflexes.Target
}

type knownFact struct {
	fact   reflexes.Fact
	source int
}

// sourceStats counts the facts from one source. A source is either one sense, or all callers of Set.Offer.
type sourceStats struct {
	known      int   // facts that currently have a value
	dropped    int64 // number of facts dropped because the source had reached its limit
	lastFactAt reflexes.Boot
	reported   bool // the source has emitted a fact in this run
}

func newMailbox(sources, limit int) *mailbox {
	return &mailbox{
		limit: limit, ready: make(chan struct{}, 1),
		inbox: reflexes.NewInbox(), known: map[factKey]knownFact{}, sources: make([]sourceStats, sources),
	}
}

// put adds the facts of the source with the given index, and wakes the consumer.
func (m *mailbox) put(source int, facts []reflexes.Fact) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scratch = m.scratch[:0]
	for i := range facts {
		if m.recordFact(source, &facts[i]) {
			m.scratch = append(m.scratch, facts[i])
		}
	}
	m.deliver(m.scratch)
}

// recordFact updates the known facts with f, and reports whether f is to be delivered.
func (m *mailbox) recordFact(source int, f *reflexes.Fact) bool {
	o := &m.sources[source]
	o.lastFactAt, o.reported = f.At, true
	key := factKey{f.Var, f.Target}
	_, wasKnown := m.known[key]
	switch {
	case !f.Value.Known():
		if wasKnown {
			delete(m.known, key)
			o.known--
		}
		return wasKnown || isEventVar(f.Var) // deliver "unknown" only if the consumer may hold a value; see mailbox.forget
	case !wasKnown && o.known >= m.limit:
		o.dropped++
		return false
	case !wasKnown:
		o.known++
	}
	m.known[key] = knownFact{*f, source}
	return true
}

func (m *mailbox) deliver(facts []reflexes.Fact) {
	if len(facts) == 0 {
		return
	}
	m.inbox.Put(facts...)
	select {
	case m.ready <- struct{}{}:
	default:
	}
}

// take appends the waiting facts, oldest first.
func (m *mailbox) take(to []reflexes.Fact) []reflexes.Fact {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append(to, m.inbox.Take()...)
}

// forget makes all variables of a source unknown. Event counters and their details are the exception: the consumer keeps
// their last values.
func (m *mailbox) forget(source int, at reflexes.Boot) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scratch = m.scratch[:0]
	for key, k := range m.known {
		if k.source != source {
			continue
		}
		delete(m.known, key)
		if !isEventVar(key.id) {
			m.scratch = append(m.scratch, fact(key.id, key.target, reflexes.Value{}, at))
		}
	}
	slices.SortFunc(m.scratch, compareFacts)
	m.sources[source].known, m.sources[source].reported = 0, false
	m.deliver(m.scratch)
}

// isEventVar reports whether a variable counts events (edges) or describes the last such event. These variables keep their
// values while their sense is down, so that old events are not counted again.
func isEventVar(id reflexes.VarID) bool {
	info := id.Info()
	return info.Edge || info.With != 0
}

// knownFacts returns the known facts, sorted.
func (m *mailbox) knownFacts() []reflexes.Fact {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]reflexes.Fact, 0, len(m.known))
	for _, k := range m.known {
		out = append(out, k.fact)
	}
	slices.SortFunc(out, compareFacts)
	return out
}

// statsOf returns the statistics of the source with the given index.
func (m *mailbox) statsOf(source int) sourceStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sources[source]
}
