package senses

import (
	"sync"
	"time"
)

// Reading is the usage of all processes of one copy.
type Reading struct {
	ID     string
	CPU    time.Duration // never falls while the copy has the same first process
	Memory int64         // bytes
}

// Meter measures copies on request. It keeps no file open and does nothing between two
// requests. The zero value is ready, and may be used from any goroutine.
type Meter struct {
	mu  sync.Mutex
	cpu map[Copy]cpuCounter // of the copies of the last request
}

// Read measures the copies that run, in the order of list. The list must hold all copies of
// the host, so that a group that several of them share is recognized.
func (m *Meter) Read(list []Copy) []Reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]Reading, 0, len(list))
	counters := make(map[Copy]cpuCounter, len(list))
	for c, r := range measure(list) {
		counters[c] = m.cpu[c].next(r.CPU)
		r.CPU = counters[c].total
		out = append(out, r)
	}
	m.cpu = counters
	return out
}

// cpuCounter turns sums of CPU time into a counter. A sum over processes falls when one of
// them ends and its parent is outside of the copy.
type cpuCounter struct{ last, total time.Duration }

func (c cpuCounter) next(sum time.Duration) cpuCounter {
	return cpuCounter{last: sum, total: c.total + max(sum-c.last, 0)}
}
