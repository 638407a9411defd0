package reach

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// Path is a network route from one host to the copies of another. A host probes a path only after something has failed on
// it, so a healthy mesh sends no such probes.
type Path struct {
	Host string `json:"host"`
	Link bool   `json:"link,omitempty"` // true: via the tunnel for copies with their own network; false: to the host's address
	// Port is set if the destination is a single port of a copy rather than the whole host. A firewall may block just one
	// port.
	Port netip.AddrPort `json:"port,omitzero"`
}

// WithoutPort returns p with its Port cleared, so that it refers to the destination host as a whole.
func (p Path) WithoutPort() Path { return Path{Host: p.Host, Link: p.Link} }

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
	PathSilent    PathState = "silent"    // two consecutive probes have got no answer
	PathReturning PathState = "returning" // the path answers again after a second outage, but not yet for long enough
	PathFlapping  PathState = "flapping"  // the path has just begun to answer again, after several outages in a row
	// PathSmallOnly is a path that loses packets of full size, and carries small ones. Some clients work over it, so it makes
	// no host unreachable.
	PathSmallOnly PathState = "small-only"
)

// IsFailing reports whether the path has just failed a probe, or keeps failing.
func (s PathState) IsFailing() bool { return s == PathDoubted || s == PathSilent || s == PathFlapping }

// DivertsTraffic reports whether the copies behind the path get traffic only if no others can take it.
func (s PathState) DivertsTraffic() bool { return s != "" && s != PathOpen && s != PathDoubted }

// PathReport is the state of a path in the report of a host.
type PathReport struct {
	Path
	State   PathState `json:"state"`
	Relapse bool      `json:"relapse,omitempty"` // the path has had more than one outage
}

// Broken reports whether the path's state should be shown to the operator as a fault.
func (r PathReport) Broken() bool {
	return r.State == PathSilent || r.State == PathSmallOnly || r.Relapse && r.State != PathOpen
}

const (
	// MaxPaths limits how many failing destinations a host keeps probing. If even more fail, the problem is most likely the
	// host's own connection.
	MaxPaths = 64

	probeEvery   = 2 * time.Second // interval between the starts of two probes of one path
	silentMisses = 2

	// These constants damp a flapping network path. After its first outage the path is used at once, as a host that has
	// rebooted needs, and is probed for 10 more seconds. With each further outage within a minute that time doubles, up to
	// 80 seconds, and the path is avoided meanwhile.
	firstHold       = 10 * time.Second
	longestHold     = 80 * time.Second
	relapseWithin   = time.Minute
	flappingOutages = 3 // number of outages from which a path counts as flapping

	// leaderRequestTTL is how long a leader's request to probe a path stays valid. During that time the host reports the
	// path even if it works.
	leaderRequestTTL = 45 * time.Second
)

// PathMonitor tracks the state of the paths that one host suspects, and decides when to probe them. It does no I/O. The zero value
// is ready.
type PathMonitor struct {
	records map[Path]*pathRecord
}

type pathRecord struct {
	wanted   bool      // a probe is due although the last one was answered
	probing  bool      // a probe is under way
	begun    time.Time // when the last probe started
	asked    time.Time // when the leader last asked for a probe of this path
	answered time.Time // when a probe was last answered; zero if none has been
	misses   int       // consecutive unanswered probes

	largeLosses int // consecutive probes whose large packets were lost

	outages    int
	watchUntil time.Time // until when a path that answers again is probed; zero if it has never come back from an outage
}

func (r *pathRecord) state(now time.Time) PathState {
	held := r.outages > 1 && now.Before(r.watchUntil)
	switch {
	case r.misses >= silentMisses:
		return PathSilent
	case r.largeLosses >= silentMisses:
		return PathSmallOnly
	case held && r.outages >= flappingOutages:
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

// needsProbes reports whether the path needs further probes.
func (r *pathRecord) needsProbes(now time.Time) bool {
	return r.wanted || r.misses > 0 || r.largeLosses > 0 || now.Before(r.watchUntil)
}

// ScheduleProbe schedules a probe of a path, because something has failed on it.
func (m *PathMonitor) ScheduleProbe(p Path) {
	if r := m.recordFor(p); r != nil {
		r.wanted = true
	}

	// The tunnel runs over the direct path to the host, so probe that too. Otherwise a network partition would look like a
	// blocked tunnel port.
	if p.Link {
		m.ScheduleProbe(Path{Host: p.Host})
	}
}

// ScheduleProbeForLeader schedules a probe of the given destination because the leader wants a second opinion on it. Normally only failures are
// reported, but this result is reported even if the probe succeeds.
func (m *PathMonitor) ScheduleProbeForLeader(p Path, now time.Time) {
	r := m.recordFor(p)
	if r == nil {
		return
	}
	if now.Sub(r.asked) >= leaderRequestTTL && !r.needsProbes(now) {
		r.answered = time.Time{} // the old answer predates the leader's request
	}
	r.wanted, r.asked = true, now
}

func (m *PathMonitor) recordFor(p Path) *pathRecord {
	if m.records == nil {
		m.records = map[Path]*pathRecord{}
	}
	if m.records[p] == nil && len(m.records) < MaxPaths {
		m.records[p] = &pathRecord{}
	}
	return m.records[p]
}

// Due returns the paths to probe now. The caller must pass each outcome to RecordProbeResult.
func (m *PathMonitor) Due(now time.Time) (due []Path) {
	for p, r := range m.records {
		// While the path to a whole host fails, probes of its single ports would add nothing.
		whole := m.records[p.WithoutPort()]
		waits := whole != nil && whole != r && whole.misses > 0
		if r.needsProbes(now) && !r.probing && !waits && now.Sub(r.begun) >= probeEvery-batchWindow {
			r.wanted, r.probing, r.begun = false, true, now
			due = append(due, p)
		}
	}
	slices.SortFunc(due, Path.Compare)
	return due
}

// RecordProbeResult records the outcome of a probe.
func (m *PathMonitor) RecordProbeResult(p Path, answered bool, now time.Time) {
	r := m.records[p]
	if r == nil {
		return
	}
	r.probing = false

	if answered {
		if r.misses >= silentMisses {
			r.watchUntil = now.Add(doubling.Nth(r.outages-1, firstHold, longestHold))
		}
		r.misses, r.answered = 0, now
		return
	}
	if r.misses++; r.misses == silentMisses {
		if now.Sub(r.watchUntil) >= relapseWithin {
			r.outages = 0
		}
		r.outages++
	}
}

// RecordLargePackets records whether a probe that was answered has lost its packets of full size.
func (m *PathMonitor) RecordLargePackets(p Path, lost bool) {
	if r := m.records[p]; r != nil && lost {
		r.largeLosses++
	} else if r != nil {
		r.largeLosses = 0
	}
}

// PrunePaths stops tracking the paths that have been healthy for a while. It also drops those that the callback declares
// obsolete. The callback's second argument is true if the leader has recently requested a probe of the path.
func (m *PathMonitor) PrunePaths(now time.Time, isObsolete func(p Path, leaderRequested bool) bool) {
	maps.DeleteFunc(m.records, func(p Path, r *pathRecord) bool {
		asked := now.Sub(r.asked) < leaderRequestTTL
		over := !r.probing && !r.needsProbes(now) && !asked && now.Sub(r.watchUntil) >= relapseWithin
		return over || isObsolete(p, asked)
	})
}

// Len returns the number of paths that have a record.
func (m *PathMonitor) Len() int { return len(m.records) }

// Reports returns the path states to send to the leader, sorted by host. It includes the paths that are failing or
// recovering, and healthy ones whose probe the leader has requested.
func (m *PathMonitor) Reports(now time.Time) (list []PathReport) {
	for p, r := range m.records {
		state := r.state(now)
		if state == PathOpen && now.Sub(r.asked) < leaderRequestTTL || state != PathOpen && state != "" {
			list = append(list, PathReport{p, state, r.outages > 1 && state != PathOpen})
		}
	}
	slices.SortFunc(list, func(a, b PathReport) int { return a.Compare(b.Path) })
	return list
}
