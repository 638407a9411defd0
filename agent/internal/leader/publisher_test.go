package leader

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// ear records the events of a publisher.
type ear struct {
	told []string
	ids  []string
	deaf error // if set, every event fails with this error
}

func (e *ear) emit(d eventlog.Draft) (events.Event, error) {
	if e.deaf == nil {
		e.told, e.ids = append(e.told, d.Type), append(e.ids, d.ID)
	}
	return events.Event{ID: d.ID}, e.deaf
}

func (e *ear) take(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(e.told, want) {
		t.Errorf("told %q, want %q", e.told, want)
	}
	e.told = nil
}

// A host that is alive in gossip but does not report causes one event, and so does its recovery.
// A host that is dead in gossip is published as failed.
func TestSuspectHostsArePublished(t *testing.T) {
	var e ear
	tell := newPublisher("h1", e.emit)
	see := func(alive bool, age time.Duration) {
		tell.emitSilentHostEvents(state.Observations{Hosts: map[string]state.HostObs{"h2": {Alive: alive, Reported: true, ReportAge: age}}},
			newHostReports(paceOf(5)), 1)
	}
	see(true, time.Second)
	e.take(t)
	see(true, mesh.MissedReport)
	see(true, mesh.MissedReport+time.Second)
	e.take(t, "host.suspect")
	see(true, 0)
	see(true, 0)
	e.take(t, "host.recovered")
	see(true, mesh.MissedReport)
	see(false, 2*mesh.MissedReport)
	see(true, 0)
	e.take(t, "host.suspect") // the events for failure and recovery come from gossip
}

// A new leader publishes the changes of hosts during the election, and no earlier ones.
func TestNewLeaderEmitsEventsForHostsThatFailedDuringTheElection(t *testing.T) {
	st := state.New()
	for i, c := range []state.Command{
		{Found: &state.InitializeMesh{MeshID: "id", Name: "main"}},
		{EnrolHost: &state.EnrolHost{Name: "h2", ID: "2"}}, {EnrolHost: &state.EnrolHost{Name: "h3", ID: "3"}},
	} {
		st, _ = st.Apply(uint64(i+1), c)
	}
	var e ear
	tell, vacant := newPublisher("h1", e.emit), time.Now()
	tell.beginTerm(2, 9, vacant)
	members := []gossip.Member{
		{Name: "h2", Status: gossip.StatusFailed, Since: vacant.Add(time.Second)},
		{Name: "h3", Status: gossip.StatusFailed, Since: vacant.Add(-time.Second)},
	}
	tell.emitMemberChanges(members, st)
	tell.emitMemberChanges(members, st)
	e.take(t, "leader.elected", "host.failed")
}

func TestJobRunsArePublished(t *testing.T) {
	var e ear
	tell := newPublisher("h1", e.emit)
	index := uint64(8)
	hear := func(runs ...state.JobRunEvent) {
		var list []state.OutboxEvent
		index++
		for i, r := range runs {
			list = append(list, state.OutboxEvent{Ref: state.Ref{Index: index, Nth: i}, Run: &r})
		}
		tell.emitOutboxEvents(list, state.New())
	}
	hear(state.JobRunEvent{App: "a", Of: 3, Outcome: topology.RunDone},
		state.JobRunEvent{App: "b", Of: 3, Outcome: topology.RunFailed, Again: true},
		state.JobRunEvent{App: "c", Of: 3, Outcome: topology.RunFailed})
	e.take(t, "app.stopped", "app.needs_human", "app.stopped")
	for _, of := range []uint64{3, 3, 3, 7, 7} {
		hear(state.JobRunEvent{App: "a", Of: of, Passed: "the one before it still runs", Overlap: true})
	}
	e.take(t, "app.unplaced", "app.unplaced")
	hear(state.JobRunEvent{App: "a", Of: 7, Passed: "missed"})
	e.take(t, "app.unplaced")
}

// Each leader publishes a decision in the outbox once, and all leaders use the same event id.
// Decisions that could not be recorded are published later, in order.
func TestOutboxEventsArePublishedOncePerLeader(t *testing.T) {
	var e ear
	tell, st := newPublisher("h1", e.emit), state.New()
	facts := []state.OutboxEvent{
		{Ref: state.Ref{Index: 4}, Setting: &state.SettingChange{Setting: state.SettingRebalance, From: "off", To: "10/10m"}},
		{Ref: state.Ref{Index: 6}, Removed: &state.Revocation{Name: "h2", ID: "id", Unproved: []string{mesh.ProvedFiles}}},
		{Ref: state.Ref{Index: 6, Nth: 1}, Copy: &state.PlacementEvent{App: "web", From: "h2", Gone: state.GoneHost}},
		{Ref: state.Ref{Index: 7}, Removed: &state.Revocation{Name: "h3", ID: "id", Left: true}},
	}
	hear := func(list []state.OutboxEvent, upTo uint64, want ...string) {
		t.Helper()
		if got := tell.emitOutboxEvents(list, st); got != upTo {
			t.Errorf("told up to %d, want %d", got, upTo)
		}
		e.take(t, want...)
	}
	hear(facts[:1], 4, "mesh.changed")
	e.deaf = errors.New("no space left on device")
	hear(facts, 4)
	e.deaf = nil
	hear(facts, 7, "host.removed", "app.unplaced", "host.left")
	hear(facts, 7) // the publication could not be committed
	first := e.ids
	e.ids = nil
	tell.beginTerm(2, 9, time.Time{})
	hear(facts[1:], 7, "leader.elected", "host.removed", "app.unplaced", "host.left")
	if !slices.Equal(e.ids[1:], first[1:]) || e.ids[1] == e.ids[2] {
		t.Errorf("told again by the ids %q, before %q", e.ids, first)
	}
	tell.beginTerm(3, 9, time.Time{})
	e.take(t, "leader.elected")
	missed := append([]state.OutboxEvent{{Ref: state.Ref{Index: 5}, Missed: 9}}, facts[1:]...)
	hear(missed, 7, "mesh.missed", "host.removed", "app.unplaced", "host.left")
}

// The event of a decision that a reflex caused carries the chain of rules.
func TestRuleTriggeredEventsCarryTheirRuleChain(t *testing.T) {
	var told []eventlog.Draft
	tell := newPublisher("h1", func(d eventlog.Draft) (events.Event, error) { told = append(told, d); return events.Event{}, nil })
	tell.emitOutboxEvents([]state.OutboxEvent{
		{Ref: state.Ref{Index: 4}, Copy: &state.PlacementEvent{App: "web", From: "h2", To: "h3", Why: "evicted by reflex flee"}, Chain: "hot,web/flee"},
		{Ref: state.Ref{Index: 5}, Host: &state.HostEvent{Name: "h2", What: state.HostDraining}},
	}, state.New())
	if len(told) != 2 || told[0].Chain != "hot,web/flee" || told[1].Chain != "" {
		t.Errorf("told %+v", told)
	}
}

// An event that no recorder ever takes does not hold up those that follow.
func TestInvalidOutboxEventIsSkipped(t *testing.T) {
	e := ear{deaf: fmt.Errorf("record: %w", eventlog.ErrInvalid)}
	tell := newPublisher("h1", e.emit)
	if told := tell.emitOutboxEvents([]state.OutboxEvent{{Ref: state.Ref{Index: 4}, Host: &state.HostEvent{Name: "NO NAME", What: state.HostJoined}}},
		state.New()); told != 4 {
		t.Errorf("told up to %d", told)
	}
}

// A withheld copy is published like an unplaced one: once for each copy and reason.
func TestBlockedMovesArePublished(t *testing.T) {
	var e ear
	tell := newPublisher("h1", e.emit)
	about := func(n int, why string) topology.Unplaced {
		return topology.Unplaced{Copy: topology.CopyKey{App: "web", N: n}, Reason: why}
	}
	d := planner.Decision{Unplaced: []topology.Unplaced{about(0, "no room")}, Withheld: []topology.Unplaced{about(0, "frozen"), about(1, "frozen")}}
	tell.emitUnplaced(d, state.New())
	tell.emitUnplaced(d, state.New())
	e.take(t, "app.unplaced", "app.unplaced")
}

func TestEndOfAJobRunYieldsAnEvent(t *testing.T) {
	for _, run := range []state.JobRunEvent{{Outcome: topology.RunDone}, {Outcome: topology.RunFailed}, {Outcome: topology.RunFailed, Again: true}} {
		event := new(publisher).jobRunEvent(run)
		stopped, _ := event.(events.AppStopped)
		failed, _ := event.(events.AppNeedsHuman)
		if !stopped.RunEnded && !failed.RunEnded {
			t.Errorf("%+v yields %+v", run, event)
		}
	}
}
