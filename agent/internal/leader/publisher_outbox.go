package leader

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// ackDelay is how long the leader waits before it marks outbox entries as published in Raft, so that one write covers a
// whole burst. If the leader dies meanwhile, the next one publishes those events again with the same IDs.
const ackDelay = leaderTick

// emitOutboxEvents publishes each new outbox entry as an event, and returns the log index up to which all are published. If
// an event cannot be recorded, it stops and resumes there at the next call.
func (t *publisher) emitOutboxEvents(list []state.OutboxEvent, state *state.State) uint64 {
	for i, f := range list {
		if f.Index < t.lastEntry.Index || f.Index == t.lastEntry.Index && f.Nth <= t.lastEntry.Nth && t.lastEntry.Index != 0 {
			continue
		}
		if subject, data := t.eventFor(f, state); data != nil {
			d := eventlog.New(subject, data).With(CauseID(f.Cause, state.MeshID()), f.Index).Along(f.Chain)
			d.ID = eventIDOfOutboxEntry(f.Ref, state.MeshID())
			if _, err := t.emit(d); err != nil && !errors.Is(err, eventlog.ErrInvalid) {
				break
			}
		}
		if t.lastEntry = f; i+1 == len(list) || list[i+1].Index != f.Index {
			t.publishedTo = f.Index
		}
	}
	return t.publishedTo
}

// eventIDOfOutboxEntry returns the ID of the event that publishes an outbox entry, or "" for the zero Ref.
func eventIDOfOutboxEntry(entry state.Ref, meshID string) string {
	if entry.Index == 0 {
		return ""
	}
	return eventlog.DecisionID(entry.At, meshID, entry.Era, entry.Index, entry.Nth)
}

// CauseID returns the event id of a cause; empty if there is none.
func CauseID(c state.Cause, mesh string) string {
	return cmp.Or(c.Event, eventIDOfOutboxEntry(c.Fact, mesh))
}

// eventFor converts an outbox entry into an event's subject and payload. The payload is nil if no event is due. Subjects of
// events about reflex rules contain a host name. The leader uses its own, because it may not publish under another host's
// name.
func (t *publisher) eventFor(entry state.OutboxEvent, state *state.State) (subject string, data events.Payload) {
	switch {
	case entry.Staged != nil:
		return stageEvent(*entry.Staged, t.host)
	case entry.Missed > 0:
		return eventlog.MeshSubject("story"), events.MeshMissed{Decisions: entry.Missed}
	case entry.Setting != nil:
		c := *entry.Setting
		return eventlog.MeshSubject(strings.ReplaceAll(c.Setting, "_", "-")), events.MeshChanged{Setting: c.Setting, From: c.From, To: c.To, By: entry.By}
	case entry.Intent != nil && entry.Intent.Op == intent.OpRemove:
		return eventlog.IntentSubject(entry.Intent.Name), events.IntentRemoved{Kind: entry.Intent.Kind, By: entry.By, Reason: entry.Intent.Reason}
	case entry.Intent != nil:
		return eventlog.IntentSubject(entry.Intent.Name), events.IntentApplied{
			Kind: entry.Intent.Kind, Op: entry.Intent.Op, Fields: entry.Intent.Fields,
			Copy: entry.Intent.N, By: entry.By, Reason: entry.Intent.Reason,
		}
	case entry.Copy != nil:
		delete(t.unplacedReasons, entry.Copy.Key())
		return copySubject(entry.Copy.Key()), placementChangeEvent(*entry.Copy)
	case entry.Rollout != nil:
		return eventlog.RolloutSubject(entry.Rollout.App), t.rolloutEvent(entry, state)
	case entry.Release != nil:
		return eventlog.ReleaseSubject(entry.Release.Project), releaseEvent(*entry.Release, entry.By)
	case entry.Run != nil:
		return copySubject(topology.CopyKey{App: entry.Run.App}), t.jobRunEvent(*entry.Run)
	case entry.Host != nil:
		return eventlog.HostSubject(entry.Host.Name), t.hostChangeEvent(entry)
	case entry.Certificate != nil:
		return eventlog.MeshSubject("certificate"), certificateEvent(*entry.Certificate)
	case entry.Maintenance != nil:
		return eventlog.HostSubject(entry.Maintenance.Host), maintenanceEvent(*entry.Maintenance, entry.By)
	case entry.Removed.Left && !entry.Removed.HostWasDeclaredLost():
		return eventlog.HostSubject(entry.Removed.Name), events.HostLeft{Reason: "it asked to"}
	}
	proved, unproved := mesh.VerifiedRemovalSteps(*entry.Removed)
	return eventlog.HostSubject(entry.Removed.Name), events.HostRemoved{By: entry.By, ID: entry.Removed.ID, Proved: proved, Unproved: unproved}
}

func releaseEvent(r state.ReleaseEvent, by string) events.Payload {
	if r.Outcome == topology.ReleaseUnderWay {
		return events.ReleaseStarted{Number: r.Number, Note: r.Note, RollbackTo: r.RollbackTo, Apps: r.Apps, By: by}
	}
	return events.ReleaseEnded{Number: r.Number, Note: r.Note, Outcome: string(r.Outcome), Reason: r.Reason, Apps: r.Apps}
}

func certificateEvent(f state.CertificateEvent) events.Payload {
	if f.Why != "" {
		return events.MeshCertificateFailed{Name: f.Name, Reason: f.Why}
	}
	return events.MeshCertificateIssued{Name: f.Name, Issuer: f.Issuer, Until: time.Unix(f.Until, 0).UTC().Format(time.RFC3339)}
}

func maintenanceEvent(f state.MaintenanceEvent, by string) events.Payload {
	switch f.Outcome {
	case "":
		return events.HostMaintenance{Step: string(f.Step), Phase: string(f.Phase), By: by}
	case topology.MaintenanceCancelled:
		return events.HostMaintenance{Step: string(f.Step), Phase: string(f.Outcome), By: by}
	}
	return events.HostMaintenanceFailed{Step: string(f.Step), Reason: f.Why}
}

func stageEvent(c state.RuleRolloutEvent, host string) (subject string, data events.Payload) {
	rule, app := admit.SplitRule(c.Rule)
	subject = eventlog.ReflexSubject(rule, host)
	if c.Reach == state.ReachTaken {
		return subject, events.ReflexReverted{Rule: rule, App: app, Reason: c.Why, Former: c.Former}
	}
	stage := string(c.Reach)
	if c.Reach == state.ReachNone {
		stage = "none"
	}
	return subject, events.ReflexStaged{Rule: rule, App: app, Stage: stage, Hosts: c.Hosts, Zone: c.Zone}
}

func (t *publisher) hostChangeEvent(entry state.OutboxEvent) events.Payload {
	switch drain := "drain/" + entry.Host.Name; entry.Host.What {
	case state.HostDraining:
		t.begun[drain] = entry.At
		return events.HostDraining{By: entry.By, Copies: entry.Host.Copies}
	case state.HostDrained:
		return events.HostDrained{TookMS: t.stopOperationTimerMS(drain, entry.At)}
	case state.HostConfigured:
		return events.HostConfigured{}
	case state.HostUndrained:
		delete(t.begun, drain)
		return events.HostUndrained{By: entry.By}
	}
	joined := events.HostJoined{ID: entry.Host.ID}
	// Show the requester only if it is a join token. Meshes at an older level record the host that relayed the join
	// instead.
	if strings.HasPrefix(entry.By, trust.RoleToken+"/") {
		joined.By = entry.By
	}
	return joined
}

// publishOutbox emits an event for each new entry in the outbox, the queue of decisions in the Raft state. Periodically it
// flushes those events to disk, and then commits a command that removes them from the outbox.
func (l *Leader) publishOutbox(ctx context.Context, node *consensus.Node, st *state.State) {
	t := l.publisher
	if st.OutboxEmpty() {
		return
	}

	list := st.UnpublishedEvents(t.lastEntry.Index)
	if len(list) > 0 && list[0].Missed > 0 && list[0].Index > t.lastEntry.Index {
		l.log.Error("facts dropped: decisions were made faster than they could be published, or this host could not record its events",
			"facts", list[0].Missed, "up_to_revision", list[0].Index)
	}
	published := t.emitOutboxEvents(list, st)

	switch {
	case published <= t.acked:
		return
	case t.unackedSince.IsZero():
		t.unackedSince = time.Now()
	}
	if time.Since(t.unackedSince) < ackDelay && !st.OutboxNeedsTrimming() {
		return
	}

	if err := l.cfg.Events.Sync(); err != nil {
		l.log.Warn("acknowledge published facts", "error", err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := node.Apply(ctx, state.Command{Told: &state.AckPublishedEvents{Index: published}}); err != nil {
		l.log.Debug("acknowledge published facts", "error", err)
		return
	}
	t.acked, t.unackedSince = published, time.Time{}
}
