package reach

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Path is a way from one host to the copies of another. A host probes a path only while it has a
// reason to doubt it, so a healthy mesh sends nothing.
type Path struct {
	Host string `json:"host"`
	Link bool   `json:"link,omitempty"` // through the link of own networks; else to the host's address
	// Port narrows the path to one port of a copy, which a firewall may close alone.
	Port netip.AddrPort `json:"port,omitzero"`
}

// Whole returns the path to all copies of the same host and network.
func (p Path) Whole() Path { return Path{Host: p.Host, Link: p.Link} }

// Compare orders paths by host.
func (p Path) Compare(o Path) int {
	if p.Host == o.Host && p.Link != o.Link {
		if p.Link {
			return 1
		}
		return -1
	}
	return cmp.Or(cmp.Compare(p.Host, o.Host), p.Port.Compare(o.Port))
}

// PathState is what one host knows of a path. The empty value means that it knows nothing.
type PathState string

// The states of a path. They are part of the reports of hosts.
const (
	PathOpen      PathState = "open"
	PathDoubted   PathState = "doubted"   // one probe has got no answer
	PathSilent    PathState = "silent"    // two in a row have not
	PathReturning PathState = "returning" // it answers again, but not for long enough
	PathFlapping  PathState = "flapping"  // likewise, and it has fallen silent again and again
)

// Fails reports whether the path has just failed a probe, or keeps failing.
func (s PathState) Fails() bool { return s == PathDoubted || s == PathSilent || s == PathFlapping }

// PathReport is the state of a path in the report of a host.
type PathReport struct {
	Path
	State   PathState `json:"state"`
	Relapse bool      `json:"relapse,omitempty"` // it has fallen silent more than once
}

// Broken reports whether a person should hear of the path.
func (r PathReport) Broken() bool {
	return r.State == PathSilent || r.Relapse && r.State != PathOpen
}

const (
	// MaxPaths bounds the paths that a host follows. With more faults than that, the host itself is cut off.
	MaxPaths = 64

	probeEvery   = 2 * time.Second // from the start of one probe of a path to the next
	silentMisses = 2

	// A path that answers again stays out of use for firstHold. The time doubles with each outage that
	// begins within relapseWithin of the last one's end.
	firstHold     = 10 * time.Second
	longestHold   = 80 * time.Second
	relapseWithin = time.Minute
	flappingFrom  = 3 // outages

	// askLasts is how long a path that the leader has asked about is reported although it is open.
	askLasts = 45 * time.Second
)

// Paths records the paths that one host doubts. It is pure. The zero value is ready.
type Paths struct {
	records map[Path]*pathRecord
}

type pathRecord struct {
	wanted   bool      // a probe is due although the last one was answered
	probing  bool      // a probe is under way
	begun    time.Time // of the last probe
	asked    time.Time // when the leader last asked
	answered time.Time // the last answer; zero: none yet
	misses   int       // in a row

	outages int
	returns time.Time // when a path that answers is used again; zero: it is silent, or has never been
}

func (r *pathRecord) state(now time.Time) PathState {
	held := now.Before(r.returns)
	switch {
	case r.misses >= silentMisses:
		return PathSilent
	case held && r.outages >= flappingFrom:
		return PathFlapping
	case held:
		return PathReturning
	case r.misses > 0:
		return PathDoubted
	case r.answered.IsZero():
		return ""
	}
	return PathOpen
}

// watched reports whether the path needs further probes.
func (r *pathRecord) watched(now time.Time) bool {
	return r.wanted || r.misses > 0 || now.Before(r.returns)
}

// Doubt makes a probe of a path due, because something has failed on it.
func (b *Paths) Doubt(p Path) {
	if r := b.record(p); r != nil {
		r.wanted = true
	}
}

// Ask is Doubt at the request of the leader, which also wants to hear that the path is open.
func (b *Paths) Ask(p Path, now time.Time) {
	r := b.record(p)
	if r == nil {
		return
	}
	if now.Sub(r.asked) >= askLasts && !r.watched(now) {
		r.answered = time.Time{} // that answer is older than the doubt
	}
	r.wanted, r.asked = true, now
}

func (b *Paths) record(p Path) *pathRecord {
	if b.records == nil {
		b.records = map[Path]*pathRecord{}
	}
	if b.records[p] == nil && len(b.records) < MaxPaths {
		b.records[p] = &pathRecord{}
	}
	return b.records[p]
}

// Due returns the paths to probe now. The caller must pass each outcome to Note.
func (b *Paths) Due(now time.Time) (due []Path) {
	for p, r := range b.records {
		// While a whole path fails, its ports would only repeat that.
		whole := b.records[p.Whole()]
		waits := whole != nil && whole != r && whole.misses > 0
		if r.watched(now) && !r.probing && !waits && now.Sub(r.begun) >= probeEvery-slack {
			r.wanted, r.probing, r.begun = false, true, now
			due = append(due, p)
		}
	}
	slices.SortFunc(due, Path.Compare)
	return due
}

// Note records the outcome of a probe.
func (b *Paths) Note(p Path, answered bool, now time.Time) {
	r := b.records[p]
	if r == nil {
		return
	}
	r.probing = false

	if answered {
		if r.misses >= silentMisses {
			r.returns = now.Add(min(firstHold<<min(r.outages-1, 8), longestHold))
		}
		r.misses, r.answered = 0, now
		return
	}
	if r.misses++; r.misses == silentMisses {
		if now.Sub(r.returns) >= relapseWithin {
			r.outages = 0
		}
		r.outages++
	}
}

// Forget drops the paths that need no record any more, and those for which gone returns true. asked is
// set for a path that the leader has asked about lately.
func (b *Paths) Forget(now time.Time, gone func(p Path, asked bool) bool) {
	maps.DeleteFunc(b.records, func(p Path, r *pathRecord) bool {
		asked := now.Sub(r.asked) < askLasts
		over := !r.probing && !r.watched(now) && !asked && now.Sub(r.returns) >= relapseWithin
		return over || gone(p, asked)
	})
}

// Len returns the number of paths that have a record.
func (b *Paths) Len() int { return len(b.records) }

// Reports returns the paths that are not open, and those that the leader has asked about, in order.
func (b *Paths) Reports(now time.Time) (list []PathReport) {
	for p, r := range b.records {
		state := r.state(now)
		if state == PathOpen && now.Sub(r.asked) < askLasts || state != PathOpen && state != "" {
			list = append(list, PathReport{p, state, r.outages > 1 && state != PathOpen})
		}
	}
	slices.SortFunc(list, func(a, b PathReport) int { return a.Compare(b.Path) })
	return list
}
