package virtual

import (
	"fmt"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// freshness checks that no agent accepts older assignments (S3), even across restarts. It may
// be used from any goroutine.
type freshness struct {
	mu       sync.Mutex
	last     map[string]state.HostAssignments
	past     map[string][]state.HostAssignments // all that differ in more than the term
	terms    map[uint64]bool
	accepted int
	wrong    []string

	lies, lied int // stale answers still to give, and already given
}

func newFreshness() *freshness {
	return &freshness{last: map[string]state.HostAssignments{}, past: map[string][]state.HostAssignments{}, terms: map[uint64]bool{}}
}

func (f *freshness) accept(sl state.HostAssignments) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.accepted++
	f.terms[sl.Term] = true
	last, ok := f.last[sl.Host]
	again := last.Era == sl.Era && last.Term == sl.Term && last.Index == sl.Index // its file was lost
	if ok && !again && !rises(last, sl) {
		f.wrong = append(f.wrong, fmt.Sprintf("%s accepted (%d, %d, %d) after (%d, %d, %d)",
			sl.Host, sl.Era, sl.Term, sl.Index, last.Era, last.Term, last.Index))
	}
	f.last[sl.Host] = sl
	if past := f.past[sl.Host]; len(past) == 0 || past[len(past)-1].Index != sl.Index {
		f.past[sl.Host] = append(past, sl)
	}
}

// lie makes voters answer the next n requests with assignments older than those that the host
// has accepted.
func (f *freshness) lie(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lies = n
}

// told returns the number of stale answers so far.
func (f *freshness) told() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lied
}

// serve returns earlier assignments of host, which it must not accept again.
func (f *freshness) serve(host string) (state.HostAssignments, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	past := f.past[host]
	if f.lies == 0 || len(past) < 2 {
		return state.HostAssignments{}, false
	}
	f.lies--
	f.lied++
	return past[f.lied%(len(past)-1)], true // any but the last
}

// rises reports whether b may follow a: nothing in it is older and something is
// newer.
func rises(a, b state.HostAssignments) bool {
	if a.Era != b.Era {
		return b.Era > a.Era
	}
	return b.Term >= a.Term && b.Index >= a.Index && (b.Term > a.Term || b.Index > a.Index)
}

// elections counts the terms in which hosts accepted assignments.
func (f *freshness) elections() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.terms)
}

func (f *freshness) problems() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]string(nil), f.wrong...)
}
