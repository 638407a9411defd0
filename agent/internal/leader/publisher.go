package leader

import (
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// publisher emits the leader's decisions and observations as events, so that each event comes from one host and not
// from all. It reads the decisions from the outbox in the state, whichever leader made them. It belongs to the
// leader's loop.
type publisher struct {
	emit            func(eventlog.Draft) (events.Event, error)
	host            string
	lastMembers     map[string]gossip.Member    // the gossip members at the last check; nil before this leader's first
	lastList        []gossip.Member             // the list from which lastMembers was built
	lastLeaderHeard time.Time                   // when the previous leader was last heard from
	begun           map[string]int64            // start time of each rollout or drain in progress, in Unix milliseconds
	unplacedReasons map[topology.CopyKey]string // the reason last emitted for each unplaced copy
	suspectSince    map[string]time.Time        // since when each host that is alive in gossip has not reported
	healthEventID   map[string]string           // by host: the ID of its last health event, until it recovers
	cordoned        map[string]time.Time        // since when this leader has seen each cordon
	diverted        map[string]events.Event     // by host: the event of the diversion that has not ended
	// skipped holds, for each job, the last run that was reported as blocking later runs, so that the event is emitted only
	// once per run.
	skipped      map[string]uint64
	lastEntry    state.OutboxEvent  // the last outbox entry that this leader published as an event
	publishedTo  uint64             // all outbox entries up to this log index are published
	acked        uint64             // the last value of publishedTo that was committed to Raft
	unackedSince time.Time          // when the oldest outbox entry that is not yet acknowledged was published
	obs          state.Observations // the input of the last decision
}

func newPublisher(host string, emit func(eventlog.Draft) (events.Event, error)) *publisher {
	return &publisher{
		emit: emit, host: host,
		begun: map[string]int64{}, suspectSince: map[string]time.Time{}, healthEventID: map[string]string{}, cordoned: map[string]time.Time{},
		unplacedReasons: map[topology.CopyKey]string{}, skipped: map[string]uint64{}, diverted: map[string]events.Event{},
	}
}

// beginTerm resets the publisher for a new Raft term, and emits LeaderElected. Host failures from before the last contact
// with the previous leader are not emitted, because that leader has already done so.
func (t *publisher) beginTerm(term, revision uint64, lastLeaderContact time.Time) {
	t.lastMembers, t.lastLeaderHeard = nil, lastLeaderContact
	t.suspectSince, t.healthEventID = map[string]time.Time{}, map[string]string{}
	t.lastEntry, t.publishedTo, t.acked, t.unackedSince = state.OutboxEvent{}, 0, 0, time.Time{}
	_, _ = t.emit(eventlog.New(eventlog.LeaderSubject(t.host), events.LeaderElected{Term: term}).With("", revision))
}

func (t *publisher) emitLeaderLost(term uint64) {
	_, _ = t.emit(eventlog.New(eventlog.LeaderSubject(t.host), events.LeaderLost{Term: term}))
}

// emitMemberChanges emits the failures and recoveries of hosts since the last call.
func (t *publisher) emitMemberChanges(members []gossip.Member, state *state.State) {
	if t.lastMembers != nil && len(members) > 0 && len(members) == len(t.lastList) && &members[0] == &t.lastList[0] {
		return // same slice as last time; gossip makes a new one whenever a member changes
	}

	next := mesh.ByName(members)
	for _, m := range members {
		before, known := t.lastMembers[m.Name]
		unpublished := t.lastMembers != nil || m.Status == gossip.StatusFailed && m.Since.After(t.lastLeaderHeard)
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
			continue // joins and leaves are published from the outbox
		}
		t.emitHealth(m.Name, data, state.Revision())
	}
	t.lastMembers, t.lastList = next, members
}

// emitHealth emits a health event of a host, and keeps its id as the cause of later events.
func (t *publisher) emitHealth(host string, data events.Payload, revision uint64) {
	e, _ := t.emit(eventlog.New(eventlog.HostSubject(host), data).With(t.healthEventID[host], revision))
	if t.healthEventID[host] = e.ID; e.Kind() == (events.HostRecovered{}).EventType() {
		delete(t.healthEventID, host)
	}
}

// setMoveCauses sets the cause of each move off an unhealthy host to that host's health event.
func (t *publisher) setMoveCauses(c state.Command) {
	if c.Place == nil {
		return
	}
	for i := range c.Place.Moves {
		c.Place.Moves[i].Cause = t.healthEventID[c.Place.Moves[i].From]
	}
}

// emitSilentHostEvents emits an event when a host that is alive in gossip stops or resumes reporting. emitMemberChanges covers the
// hosts that gossip considers dead.
func (t *publisher) emitSilentHostEvents(obs state.Observations, reports *HostReports, revision uint64) {
	var hosts []string
	for host, o := range obs.Hosts {
		if _, wasSuspect := t.suspectSince[host]; wasSuspect || mesh.Suspect(o) {
			hosts = append(hosts, host)
		}
	}
	slices.Sort(hosts)

	for _, host := range hosts {
		o := obs.Hosts[host]
		since, wasSuspect := t.suspectSince[host]
		switch {
		case !o.Alive:
			delete(t.suspectSince, host)
		case mesh.Suspect(o) && !wasSuspect:
			age := max(reports.Of(host, time.Now()).Age, o.ReportAge)
			t.suspectSince[host] = time.Now().Add(-age)
			t.emitHealth(host, events.HostSuspect{
				Reason: "gossip reaches it, but it has not reported to the leader for " + age.Round(100*time.Millisecond).String(),
			}, revision)
		case !mesh.Suspect(o) && wasSuspect:
			delete(t.suspectSince, host)
			t.emitHealth(host, events.HostRecovered{AfterMS: time.Since(since).Milliseconds()}, revision)
		}
	}
}

// emitUnplaced emits why copies are unplaced or stay on lost hosts, each reason once.
func (t *publisher) emitUnplaced(d planner.Decision, state *state.State) {
	emitted := map[topology.CopyKey]bool{}
	for _, u := range slices.Concat(d.Unplaced, d.Withheld) {
		if emitted[u.Copy] {
			continue // one reason for each copy is enough
		}
		if emitted[u.Copy] = true; t.unplacedReasons[u.Copy] != u.Reason {
			t.unplacedReasons[u.Copy] = u.Reason
			_, _ = t.emit(eventlog.New(copySubject(u.Copy), events.AppUnplaced{Reason: u.Reason}).With(t.unplacedCause(u.Copy, state), state.Revision()))
		}
	}
}

// unplacedCause returns the ID of the event that caused a copy to be unplaced: the health event of its host, or else the
// declaration of its app.
func (t *publisher) unplacedCause(key topology.CopyKey, state *state.State) string {
	if p, ok := state.Placement(key); ok && t.healthEventID[p.Host] != "" {
		return t.healthEventID[p.Host]
	}
	app, _ := state.App(key.App)
	return eventIDOfOutboxEntry(app.Told, state.MeshID())
}

func copySubject(key topology.CopyKey) string {
	return eventlog.AppSubject(key.App, strconv.Itoa(key.N))
}
