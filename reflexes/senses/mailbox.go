package senses

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// mailbox passes readings from the senses' goroutines to one consumer. It also remembers each sense's current values. That
// lets it limit how many values a sense has, and invalidate them when the sense fails.
//
// Only one goroutine may call the take method; any goroutine may call the others. In the steady state they allocate nothing.
type mailbox struct {
	limit int // maximum number of current values that are tracked for one sense
	ready chan struct{}

	mu      sync.Mutex
	inbox   *reflexes.ReadingBuffer
	known   map[readingKey]latestReading
	sources []sourceStats
	scratch []reflexes.Reading // reused buffer for the readings to deliver
}

type readingKey struct {
	id     reflexes.VarID
	target reflexes.Target
}

type latestReading struct {
	reading reflexes.Reading
	source  int
}

// sourceStats counts the readings from one source. Each sense is a source, and all callers of Set.AddExternalReadings together are one
// more.
type sourceStats struct {
	known         int   // number of variables that currently have a value
	dropped       int64 // readings dropped because the sense already had too many values
	lastReadingAt reflexes.Uptime
	reported      bool // the sense has delivered a reading since it last started
}

func newMailbox(sources, limit int) *mailbox {
	return &mailbox{
		limit: limit, ready: make(chan struct{}, 1),
		inbox: reflexes.NewReadingBuffer(), known: map[readingKey]latestReading{}, sources: make([]sourceStats, sources),
	}
}

// put adds readings from the source with the given index, and wakes the consumer.
func (m *mailbox) put(source int, readings []reflexes.Reading) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scratch = m.scratch[:0]
	for i := range readings {
		if m.recordReading(source, &readings[i]) {
			m.scratch = append(m.scratch, readings[i])
		}
	}
	m.deliver(m.scratch)
}

// recordReading stores a reading as its variable's current value. It reports whether the reading should be passed on to
// the consumer.
func (m *mailbox) recordReading(source int, f *reflexes.Reading) bool {
	stats := &m.sources[source]
	stats.lastReadingAt, stats.reported = f.At, true
	key := readingKey{f.Var, f.Target}
	_, wasKnown := m.known[key]
	switch {
	case !f.Value.Known():
		if wasKnown {
			delete(m.known, key)
			stats.known--
		}
		// This reading clears a value, so deliver it only if there is one to clear. For an event counter, always deliver it:
		// the consumer keeps counters that the mailbox has dropped.
		return wasKnown || isEventVar(f.Var)
	case !wasKnown && stats.known >= m.limit:
		stats.dropped++
		return false
	case !wasKnown:
		stats.known++
	}
	m.known[key] = latestReading{*f, source}
	return true
}

func (m *mailbox) deliver(readings []reflexes.Reading) {
	if len(readings) == 0 {
		return
	}
	m.inbox.Put(readings...)
	select {
	case m.ready <- struct{}{}:
	default:
	}
}

// take appends the waiting readings to dst, oldest first.
func (m *mailbox) take(dst []reflexes.Reading) []reflexes.Reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append(dst, m.inbox.Take()...)
}

// invalidateReadings invalidates the values of a sense that has stopped, by reporting each as unknown. Values about past events, such
// as the number of OOM kills, stay valid.
func (m *mailbox) invalidateReadings(source int, at reflexes.Uptime) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scratch = m.scratch[:0]
	for key, k := range m.known {
		if k.source != source {
			continue
		}
		delete(m.known, key)
		if !isEventVar(key.id) {
			m.scratch = append(m.scratch, newReading(key.id, key.target, reflexes.Value{}, at))
		}
	}
	slices.SortFunc(m.scratch, compareReadings)
	m.sources[source].known, m.sources[source].reported = 0, false
	m.deliver(m.scratch)
}

// isEventVar reports whether a variable counts events or describes the latest one. These variables keep their values while
// their sense is down, so that old events are not counted again.
func isEventVar(id reflexes.VarID) bool {
	info := id.Info()
	return info.Edge || info.With != 0
}

// currentReadings returns the latest reading of each variable that has a value, sorted.
func (m *mailbox) currentReadings() []reflexes.Reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]reflexes.Reading, 0, len(m.known))
	for _, k := range m.known {
		out = append(out, k.reading)
	}
	slices.SortFunc(out, compareReadings)
	return out
}

// statsOf returns the statistics of the source with the given index.
func (m *mailbox) statsOf(source int) sourceStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sources[source]
}
