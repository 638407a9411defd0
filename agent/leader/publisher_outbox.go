package leader

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/trust"
)

// ackDelay is how long the leader waits before it marks outbox entries as published in Raft, so that one write covers a
// whole burst. If the leader dies meanwhile, the next one publishes those events again with the same IDs.
const ackDelay = leaderTick

// emitOutboxEvents publishes each new outbox entry as an event, and returns the log index up to which all are published. If
// an event cannot be recorded, it stops and resumes there at the next call.
func (t *publisher) emitOutboxEvents(list []topology.Fact, state *topology.State) uint64 {
	for i, f := range list {
		if f.Index < t.lastFact.Index || f.Index == t.lastFact.Index && f.Nth <= t.lastFact.Nth && t.lastFact.Index != 0 {
			continue
		}
		if subject, data := t.eventFor(f, state); data != nil {
			d := events.New(subject, data).With(CauseID(f.Cause, state.MeshID()), f.Index).Along(f.Chain)
			d.ID = outboxEventID(f.Ref, state.MeshID())
			if _, err := t.emit(d); err != nil && !errors.Is(err, events.ErrInvalid) {
				break
			}
		}
		if t.lastFact = f; i+1 == len(list) || list[i+1].Index != f.Index {
			t.publishedTo = f.Index
		}
	}
	return t.publishedTo
}

// outboxEventID returns the ID of the event that publishes an outbox entry, or "" for the zero Ref.
func outboxEventID(f topology.Ref, mesh string) string {
	if f.Index == 0 {
		return ""
	}
	return events.DecisionID(f.At, mesh, f.Era, f.Index, f.Nth)
}

// CauseID returns the event id of a cause; empty if there is none.
func CauseID(c topology.Cause, mesh string) string {
	return cmp.Or(c.Event, outboxEventID(c.Fact, mesh))
}

// eventFor converts an outbox entry into an event's subject and payload. The payload is nil if no event is due. Subjects of
// events about reflex rules contain a host name. The leader uses its own, because it may not publish under another host's
// name.
func (t *publisher) eventFor(f topology.Fact, state *topology.State) (subject string, data events.Payload) {
	switch {
	case f.Staged != nil:
		return stageEvent(*f.Staged, t.host)
	case f.Missed > 0:
		return events.MeshSubject("story"), events.MeshMissed{Decisions: f.Missed}
	case f.Setting != nil:
		c := *f.Setting
		return events.MeshSubject(strings.ReplaceAll(c.Setting, "_", "-")), events.MeshChanged{Setting: c.Setting, From: c.From, To: c.To, By: f.By}
	case f.Intent != nil && f.Intent.Op == intent.OpRemove:
		return events.IntentSubject(f.Intent.Name), events.IntentRemoved{Kind: f.Intent.Kind, By: f.By, Reason: f.Intent.Reason}
	case f.Intent != nil:
		return events.IntentSubject(f.Intent.Name), events.IntentApplied{Kind: f.Intent.Kind, Op: f.Intent.Op, Fields: f.Intent.Fields, Copy: f.Intent.N, By: f.By, Reason: f.Intent.Reason}
	case f.Copy != nil:
		delete(t.unplacedReasons, f.Copy.Key())
		return copySubject(f.Copy.Key()), copyEvent(*f.Copy)
	case f.Rollout != nil:
		return events.RolloutSubject(f.Rollout.App), t.rolloutEvent(f, state)
	case f.Run != nil:
		return copySubject(topology.CopyKey{App: f.Run.App}), t.jobRunEvent(*f.Run)
	case f.Host != nil:
		return events.HostSubject(f.Host.Name), t.hostEvent(f)
	case f.Certificate != nil:
		return events.MeshSubject("certificate"), certificateEvent(*f.Certificate)
	case f.Maintenance != nil:
		return events.HostSubject(f.Maintenance.Host), maintenanceEvent(*f.Maintenance, f.By)
	case f.Removed.Left && !f.Removed.Lost():
		return events.HostSubject(f.Removed.Name), events.HostLeft{Reason: "it asked to"}
	}
	proved, unproved := mesh.Proofs(*f.Removed)
	return events.HostSubject(f.Removed.Name), events.HostRemoved{By: f.By, ID: f.Removed.ID, Proved: proved, Unproved: unproved}
}

func certificateEvent(f topology.CertificateFact) events.Payload {
	if f.Why != "" {
		return events.MeshCertificateFailed{Name: f.Name, Reason: f.Why}
	}
	return events.MeshCertificateIssued{Name: f.Name, Issuer: f.Issuer, Until: time.Unix(f.Until, 0).UTC().Format(time.RFC3339)}
}

func maintenanceEvent(f topology.MaintenanceFact, by string) events.Payload {
	switch f.Outcome {
	case "":
		return events.HostMaintenance{Step: string(f.Step), Phase: string(f.Phase), By: by}
	case topology.MaintenanceCancelled:
		return events.HostMaintenance{Step: string(f.Step), Phase: string(f.Outcome), By: by}
	}
	return events.HostMaintenanceFailed{Step: string(f.Step), Reason: f.Why}
}

func stageEvent(c topology.StageChange, host string) (subject string, data events.Payload) {
	rule, app := api.SplitRule(c.Rule)
	subject = events.ReflexSubject(rule, host)
	if c.Reach == topology.ReachTaken {
		return subject, events.ReflexReverted{Rule: rule, App: app, Reason: c.Why, Former: c.Former}
	}
	stage := string(c.Reach)
	if c.Reach == topology.ReachNone {
		stage = "none"
	}
	return subject, events.ReflexStaged{Rule: rule, App: app, Stage: stage, Hosts: c.Hosts, Zone: c.Zone}
}

func (t *publisher) hostEvent(f topology.Fact) events.Payload {
	switch drain := "drain/" + f.Host.Name; f.Host.What {
	case topology.HostDraining:
		t.begun[drain] = f.At
		return events.HostDraining{By: f.By, Copies: f.Host.Copies}
	case topology.HostDrained:
		return events.HostDrained{TookMS: t.finishTimingMS(drain, f.At)}
	case topology.HostConfigured:
		return events.HostConfigured{}
	case topology.HostUndrained:
		delete(t.begun, drain)
		return events.HostUndrained{By: f.By}
	}
	joined := events.HostJoined{ID: f.Host.ID}
	// Show the requester only if it is a join token. Meshes at an older feature level record the host that relayed the join
	// instead.
	if strings.HasPrefix(f.By, trust.RoleToken+"/") {
		joined.By = f.By
	}
	return joined
}

// publishOutbox emits an event for each new entry in the outbox, the queue of decisions in the Raft state. Periodically it
// flushes those events to disk, and then commits a command that removes them from the outbox.
func (l *Leader) publishOutbox(ctx context.Context, node *consensus.Node, state *topology.State) {
	t := l.publisher
	if state.OutboxEmpty() {
		return
	}

	list := state.Outbox(t.lastFact.Index)
	if len(list) > 0 && list[0].Missed > 0 && list[0].Index > t.lastFact.Index {
		l.log.Error("facts dropped: decisions were made faster than they could be published, or this host could not record its events", "facts", list[0].Missed, "up_to_revision", list[0].Index)
	}
	published := t.emitOutboxEvents(list, state)

	switch {
	case published <= t.acked:
		return
	case t.unackedSince.IsZero():
		t.unackedSince = time.Now()
	}
	if time.Since(t.unackedSince) < ackDelay && !state.OutboxFilling() {
		return
	}

	if err := l.cfg.Events.Sync(); err != nil {
		l.log.Warn("acknowledge published facts", "error", err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := node.Apply(ctx, topology.Command{Told: &topology.Told{Index: published}}); err != nil {
		l.log.Debug("acknowledge published facts", "error", err)
		return
	}
	t.acked, t.unackedSince = published, time.Time{}
}
