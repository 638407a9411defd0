package leader

import (
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// publisher emits the leader's decisions and observations as events, so that one host emits
// each and not all. It reads decisions from the facts in the state, whichever leader made them.
// It belongs to the leader's loop.
type publisher struct {
	emit     func(events.Draft) (events.Event, error)
	host     string
	seen     map[string]gossip.Member    // nil: this leader has not looked yet
	listed   []gossip.Member             // the source of seen
	vacant   time.Time                   // when the previous leader was last heard
	begun    map[string]int64            // start of each rollout or drain, as Fact.At
	why      map[topology.CopyKey]string // the reason last emitted for each unplaced copy
	doubt    map[string]time.Time        // since when each host that gossip calls alive has not reported
	sick     map[string]string           // id of the event that called each host suspect or failed
	cordoned map[string]time.Time        // since when this leader has seen each cordon
	// skipped holds, by app, the run for which an overlap was last emitted.
	skipped     map[string]uint64
	last        topology.Fact         // the last that this leader published
	publishedTo uint64                // all facts up to this index are published
	acked       uint64                // the log records publication up to this index
	since       time.Time             // when the oldest unacknowledged fact was published
	obs         topology.Observations // the input of the last decision
}

func newPublisher(host string, emit func(events.Draft) (events.Event, error)) *publisher {
	return &publisher{
		emit: emit, host: host,
		begun: map[string]int64{}, doubt: map[string]time.Time{}, sick: map[string]string{}, cordoned: map[string]time.Time{},
		why: map[topology.CopyKey]string{}, skipped: map[string]uint64{},
	}
}

// elected begins a term. The previous leader published the changes before vacant.
func (t *publisher) elected(term, revision uint64, vacant time.Time) {
	t.seen, t.vacant = nil, vacant
	t.doubt, t.sick = map[string]time.Time{}, map[string]string{}
	t.last, t.publishedTo, t.acked, t.since = topology.Fact{}, 0, 0, time.Time{}
	_, _ = t.emit(events.New(events.LeaderSubject(t.host), events.LeaderElected{Term: term}).With("", revision))
}

func (t *publisher) lost(term uint64) {
	_, _ = t.emit(events.New(events.LeaderSubject(t.host), events.LeaderLost{Term: term}))
}

// members emits the failures and recoveries of hosts since the last call.
func (t *publisher) members(now []gossip.Member, state *topology.State) {
	if t.seen != nil && len(now) > 0 && len(now) == len(t.listed) && &now[0] == &t.listed[0] {
		return // gossip replaces its list when a member changes
	}
	next := mesh.ByName(now)
	for _, m := range now {
		before, known := t.seen[m.Name]
		unpublished := t.seen != nil || m.Status == gossip.StatusFailed && m.Since.After(t.vacant)
		if _, enrolled := state.Host(m.Name); !enrolled || !unpublished || known && before.Status == m.Status {
			continue
		}
		var data events.Payload
		switch {
		case m.Status == gossip.StatusFailed:
			data = events.HostFailed{Reason: "gossip gets no answer from it, nor does any other host that was asked"}
		case m.Status == gossip.StatusAlive && known:
			data = events.HostRecovered{AfterMS: m.Since.Sub(before.Since).Milliseconds()}
		default:
			continue // joins and leaves are published from facts
		}
		t.health(m.Name, data, state.Revision())
	}
	t.seen, t.listed = next, now
}

// health emits a health event of a host, and keeps its id as the cause of later events.
func (t *publisher) health(host string, data events.Payload, revision uint64) {
	e, _ := t.emit(events.New(events.HostSubject(host), data).With(t.sick[host], revision))
	if t.sick[host] = e.ID; e.Kind() == (events.HostRecovered{}).EventType() {
		delete(t.sick, host)
	}
}

// blame sets the cause of each move off an unhealthy host to that host's health event.
func (t *publisher) blame(c topology.Command) {
	if c.Place == nil {
		return
	}
	for i := range c.Place.Moves {
		c.Place.Moves[i].Cause = t.sick[c.Place.Moves[i].From]
	}
}

// suspects emits an event when a host that is alive in gossip stops or resumes reporting.
// members covers hosts that gossip calls dead.
func (t *publisher) suspects(obs topology.Observations, reports *HostReports, revision uint64) {
	var hosts []string
	for host, o := range obs.Hosts {
		if _, doubted := t.doubt[host]; doubted || mesh.Suspect(o) {
			hosts = append(hosts, host)
		}
	}
	slices.Sort(hosts)
	for _, host := range hosts {
		o := obs.Hosts[host]
		since, doubted := t.doubt[host]
		switch {
		case !o.Alive:
			delete(t.doubt, host)
		case mesh.Suspect(o) && !doubted:
			age := max(reports.Of(host, time.Now()).Age, o.ReportAge)
			t.doubt[host] = time.Now().Add(-age)
			t.health(host, events.HostSuspect{
				Reason: "gossip reaches it, but it has not reported to the leader for " + age.Round(100*time.Millisecond).String(),
			}, revision)
		case !mesh.Suspect(o) && doubted:
			delete(t.doubt, host)
			t.health(host, events.HostRecovered{AfterMS: time.Since(since).Milliseconds()}, revision)
		}
	}
}

// decision emits why copies are unplaced or stay on lost hosts, each reason once.
func (t *publisher) decision(d planner.Decision, state *topology.State) {
	said := map[topology.CopyKey]bool{}
	for _, u := range slices.Concat(d.Unplaced, d.Withheld) {
		if said[u.Copy] {
			continue // one reason will do
		}
		if said[u.Copy] = true; t.why[u.Copy] != u.Reason {
			t.why[u.Copy] = u.Reason
			_, _ = t.emit(events.New(copySubject(u.Copy), events.AppUnplaced{Reason: u.Reason}).With(t.unplacedBy(u.Copy, state), state.Revision()))
		}
	}
}

// unplacedBy returns the cause of an unplaced copy: the health event of its host, or the
// declaration of its app.
func (t *publisher) unplacedBy(key topology.CopyKey, state *topology.State) string {
	if p, ok := state.Placement(key); ok && t.sick[p.Host] != "" {
		return t.sick[p.Host]
	}
	app, _ := state.App(key.App)
	return factID(app.Told, state.MeshID())
}

func copySubject(key topology.CopyKey) string {
	return events.AppSubject(key.App, strconv.Itoa(key.N))
}
