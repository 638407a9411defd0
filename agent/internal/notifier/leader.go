package notifier

import (
	"cmp"
	"context"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/webhook"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/alerts"
)

// The pause after a check of the mesh is at least pauseFactor times as long as the check took, up to longestPause. That
// bounds the CPU time in a large mesh.
const (
	pauseFactor  = 50
	longestPause = 30 * time.Second
)

// RunAsLeader periodically checks the mesh for troubles, and sends alerts and heartbeats to the configured webhooks. It runs on the
// leader. The caller cancels ctx when leadership ends.
func (n *Notifier) RunAsLeader(ctx context.Context, node *consensus.Node) {
	var trackers map[string]*alerts.Tracker
	for ctx.Err() == nil {
		st, now := node.State(), time.Now()
		list := state.NotifiesOf(st)
		if trackers = keepEntryPerNotify(trackers, list); len(list) == 0 {
			select {
			case <-ctx.Done():
			case <-node.Changed(st.Revision()):
			}
			continue
		}

		seen, known := n.findTroubles(ctx, st, now)
		wait := max(sleep.UntilNextTick(alertPollInterval(list)), min(pauseFactor*time.Since(now), longestPause))
		var all sync.WaitGroup
		for _, decl := range list {
			if t := trackers[decl.Spec.Name]; known {
				next := t.Step(now, decl.Spec.After.Std(), alarmsFor(decl, seen, st), decl.Alerts)
				serve := n.sendAlerts
				if decl.Spec.Heartbeat != 0 {
					serve = n.sendHeartbeat
				}
				all.Go(func() { serve(ctx, node, decl, t, next) })
			}
		}
		all.Wait()
		sleep.For(ctx, wait)
	}
}

func (n *Notifier) findTroubles(ctx context.Context, state *state.State, now time.Time) (seen troubles.Verdict, known bool) {
	_ = n.cfg.Guard.Do("notify", state.Revision(), func() { // the guard reports a panic itself
		if in, ok := n.cfg.Read(ctx, state); ok {
			seen, known = troubles.Diagnose(in, now), true
		}
	})
	return seen, known
}

// alarmsFor selects the troubles to send to one webhook. It filters them by the webhook's severity level and, if so
// configured, by its group of apps.
func alarmsFor(decl state.Notify, v troubles.Verdict, st *state.State) troubles.Alarms {
	spec := decl.Spec
	seen := v.Alarms(troubles.Level(cmp.Or(spec.Level, intent.NotifyCritical)))
	seen.List = slices.DeleteFunc(seen.List, func(a troubles.Alarm) bool { // a webhook's own failure goes only to the other webhooks
		return a.Kind == troubles.NotifyFails && path.Base(a.Key) == spec.Name
	})
	if spec.OnlySet {
		seen.List = filterAlarmsByAppSet(seen.List, decl.Set, st)
	}
	return seen
}

// filterAlarmsByAppSet keeps only the alarms about one group of apps, and the alarms behind those, such as the failure of their host.
func filterAlarmsByAppSet(alarms []troubles.Alarm, appSet string, state *state.State) []troubles.Alarm {
	wanted := map[string]bool{} // keys of the alarms to keep
	for _, a := range alarms {
		if app, _ := state.App(a.App); app.Set == appSet {
			wanted[a.Key], wanted[a.Under] = true, true
		}
	}
	return slices.DeleteFunc(alarms, func(a troubles.Alarm) bool { return !wanted[a.Key] })
}

// sendHeartbeat pings a dead man's switch URL when a ping is due, unless the mesh has troubles. It also stores the open
// alerts in Raft, so that after a change of leader the pings stay off until the trouble is resolved.
func (n *Notifier) sendHeartbeat(ctx context.Context, node *consensus.Node, decl state.Notify, t *alerts.Tracker, next []state.Alert) {
	failure, now := decl.Failure, time.Now()
	// send no heartbeat unless a majority still confirms this leader
	if t.RecordHeartbeatIfDue(now, decl.Spec.Heartbeat.Std(), next) && node.ReadBarrier(ctx) == nil {
		state := node.State()
		err := n.post(ctx, state, decl.Spec, func(spec intent.Notify) webhook.Message { return alerts.Heartbeat(state.MeshName(), spec, now) })
		if t.ScheduleNextPost(now, 0, err == nil); err == nil {
			failure = ""
		} else if ctx.Err() == nil {
			failure = err.Error()
		}
	}
	n.commitAlerts(ctx, node, decl, alerts.MarkDelivered(next, next), failure)
}

// sendAlerts commits the new alerts of a notify declaration, posts those that are due, and commits the outcome.
func (n *Notifier) sendAlerts(ctx context.Context, node *consensus.Node, decl state.Notify, t *alerts.Tracker, next []state.Alert) {
	if !n.commitAlerts(ctx, node, decl, next, decl.Failure) {
		return
	}

	due := t.Due(time.Now(), next)
	if len(due) == 0 || node.Barrier(ctx) != nil { // the barrier confirms leadership, so that a deposed leader sends no duplicates
		return
	}
	st := node.State()
	if decl, _ = state.NotifyOf(st, decl.Spec.Name); !slices.Equal(decl.Alerts, next) {
		return
	}

	err := n.deliver(ctx, st, decl.Spec, t, due)
	current, ok := state.NotifyOf(node.State(), decl.Spec.Name)
	switch {
	case !ok || current.Spec.URL != decl.Spec.URL || current.Spec.URLSecret != decl.Spec.URLSecret:
	case err == nil:
		n.commitAlerts(ctx, node, current, alerts.MarkDelivered(current.Alerts, due), "")
	case ctx.Err() == nil:
		n.commitAlerts(ctx, node, current, current.Alerts, err.Error())
	}
}

// commitAlerts writes the alerts of a notify declaration to the Raft log if they have changed. It reports whether the state
// now has them.
func (n *Notifier) commitAlerts(ctx context.Context, node *consensus.Node, decl state.Notify, list []state.Alert, failure string) bool {
	if slices.Equal(decl.Alerts, list) && decl.Failure == failure {
		return true
	}
	res, err := node.Apply(ctx, state.Command{
		RecordAlerts: &state.RecordAlerts{Name: decl.Spec.Name, Expect: decl.Recorded, Alerts: list, Failure: failure},
	})
	if err != nil || res.Err != nil {
		n.cfg.Logger.Debug("record alerts", "notify", decl.Spec.Name, "error", err, "rejection", res.Err)
	}
	return err == nil && res.Err == nil
}
