package notifier

import (
	"cmp"
	"context"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/alerts"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/webhook"
)

// The pause after a look is at least lookShare times as long as the look, up to longestPause. That
// bounds the CPU time in a large mesh.
const (
	lookShare    = 50
	longestPause = 30 * time.Second
)

// Lead sends the troubles of the mesh until ctx ends, which it does with the term of office.
func (n *Notifier) Lead(ctx context.Context, node *consensus.Node) {
	var trackers map[string]*alerts.Tracker
	for ctx.Err() == nil {
		state, now := node.State(), time.Now()
		list := topology.NotifiesOf(state)
		if trackers = follow(trackers, list); len(list) == 0 {
			select {
			case <-ctx.Done():
			case <-node.Changed(state.Revision()):
			}
			continue
		}
		seen, known := n.look(ctx, state, now)
		wait := max(pause.Tick(every(list)), min(lookShare*time.Since(now), longestPause))
		var all sync.WaitGroup
		for _, x := range list {
			if t := trackers[x.Spec.Name]; known {
				next := t.Step(now, x.Spec.After.Std(), alarmsFor(x.Spec, seen, state), x.Alerts)
				serve := n.serve
				if x.Spec.Heartbeat != 0 {
					serve = n.beat
				}
				all.Go(func() { serve(ctx, node, x, t, next) })
			}
		}
		all.Wait()
		pause.For(ctx, wait)
	}
}

func (n *Notifier) look(ctx context.Context, state *topology.State, now time.Time) (seen health.Verdict, known bool) {
	_ = n.cfg.Guard.Do("notify", state.Revision(), func() { // the guard reports it
		if in, ok := n.cfg.Read(ctx, state); ok {
			seen, known = health.Find(in, now), true
		}
	})
	return seen, known
}

// alarmsFor selects the troubles of a declaration's level.
func alarmsFor(spec intent.Notify, v health.Verdict, state *topology.State) health.Alarms {
	seen := v.Alarms(health.Level(cmp.Or(spec.Level, intent.NotifyCritical)))
	seen.List = slices.DeleteFunc(seen.List, func(a health.Alarm) bool { // only the others can get its own failure
		return a.Kind == health.NotifyFails && path.Base(a.Key) == spec.Name
	})
	for i := 0; state.Level() < topology.LineageLevel && i < len(seen.List); i++ {
		seen.List[i].Cause = "" // some voter cannot store it
	}
	return seen
}

// beat is serve for a heartbeat. Its alerts are stored, so that a new leader does not call during a trouble.
func (n *Notifier) beat(ctx context.Context, node *consensus.Node, x topology.Notify, t *alerts.Tracker, next []topology.Alert) {
	failure, now := x.Failure, time.Now()
	if t.Beats(now, x.Spec.Heartbeat.Std(), next) && node.Settle(ctx) == nil { // a leader without a majority is not alive
		state := node.State()
		err := n.post(ctx, state, x.Spec, func(spec intent.Notify) webhook.Message { return alerts.Heartbeat(state.MeshName(), spec, now) })
		if t.Posted(now, 0, err == nil); err == nil {
			failure = ""
		} else if ctx.Err() == nil {
			failure = err.Error()
		}
	}
	n.record(ctx, node, x, alerts.Delivered(next, next), failure)
}

// serve commits the next alerts of a declaration, posts those that are due, and commits the outcome.
func (n *Notifier) serve(ctx context.Context, node *consensus.Node, x topology.Notify, t *alerts.Tracker, next []topology.Alert) {
	if !n.record(ctx, node, x, next, x.Failure) {
		return
	}
	due := t.Due(time.Now(), next)
	if len(due) == 0 || node.Barrier(ctx) != nil { // a deposed leader must not post beside the new one
		return
	}
	state := node.State()
	if x, _ = topology.NotifyOf(state, x.Spec.Name); !slices.Equal(x.Alerts, next) {
		return
	}
	err := n.deliver(ctx, state, x.Spec, t, due)
	now, ok := topology.NotifyOf(node.State(), x.Spec.Name)
	switch {
	case !ok || now.Spec.URL != x.Spec.URL || now.Spec.URLSecret != x.Spec.URLSecret:
	case err == nil:
		n.record(ctx, node, now, alerts.Delivered(now.Alerts, due), "")
	case ctx.Err() == nil:
		n.record(ctx, node, now, now.Alerts, err.Error())
	}
}

// record commits the alerts of a declaration if they have changed, and reports whether it has them now.
func (n *Notifier) record(ctx context.Context, node *consensus.Node, x topology.Notify, list []topology.Alert, failure string) bool {
	if slices.Equal(x.Alerts, list) && x.Failure == failure {
		return true
	}
	res, err := node.Apply(ctx, topology.Command{RecordAlerts: &topology.RecordAlerts{Name: x.Spec.Name, Expect: x.Recorded, Alerts: list, Failure: failure}})
	if err != nil || res.Err != nil {
		n.cfg.Logger.Debug("record alerts", "notify", x.Spec.Name, "error", err, "rejection", res.Err)
	}
	return err == nil && res.Err == nil
}
