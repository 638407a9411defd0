package notifier

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles/alerts"
)

// electionTime is how long the watcher ignores a missing leader, to let a normal election finish. Only then does it look up
// the webhooks, which can be costly because it may have to replay the Raft log.
const electionTime = 5 * time.Second

// leaderLossWatcher sends the alert that the mesh has no leader, and its resolution. It keeps its alerts on this host's
// disk, because nothing can be committed without a leader.
type leaderLossWatcher struct {
	*Notifier
	ownAlerts map[string][]state.Alert           // the alerts that this host has raised, by name of the notify declaration
	watches   map[string]*alerts.NoLeaderTracker // keyed by name of the notify declaration
	state     *state.State                       // the last state that this host's Raft server had
}

// Run watches for the loss of the leader until ctx ends. It sleeps while this host has no Raft server, or that server has a
// leader.
func (n *Notifier) Run(ctx context.Context) error {
	w := &leaderLossWatcher{Notifier: n, ownAlerts: map[string][]state.Alert{}}
	maps.Copy(w.ownAlerts, n.cfg.Load())
	for ctx.Err() == nil {
		moved, elected := n.cfg.Mesh.Raft.Changed(), (<-chan struct{})(nil)
		if node := n.cfg.Mesh.Raft.Node(); node != nil {
			elected = node.Leadership()
		}
		switch {
		case len(w.ownAlerts) > 0 || w.state != nil && w.lacksLeader():
			sleep.For(ctx, w.step(ctx))
		case w.lacksLeader():
			if sleep.For(ctx, electionTime) && w.lacksLeader() {
				w.state = state.New()
			}
		default:
			w.state, w.watches = nil, nil
			select {
			case <-ctx.Done():
			case <-moved:
			case <-elected:
			}
		}
	}
	return nil
}

// lacksLeader reports whether this host has a Raft server that knows no leader.
func (w *leaderLossWatcher) lacksLeader() bool {
	node := w.cfg.Mesh.Raft.Node()
	if node == nil {
		return false
	}
	st := node.Status()
	return st.LeaderAddr == "" && !st.Removed
}

// step checks for a leader once, posts the alerts that are due, and returns the time until the next check.
func (w *leaderLossWatcher) step(ctx context.Context) time.Duration {
	m := w.cfg.Mesh
	known := m.Router.KnownState()
	if known.MeshID() != "" {
		w.state = known
	} else if w.state == nil || w.state.MeshID() == "" {
		// A leader is back, but this host is no longer a Raft server and so cannot look up the webhook URLs. Drop its alerts
		// without sending the all-clear.
		if m.Raft.Node() == nil && m.Router.Contact.IsRecent() {
			for name := range w.ownAlerts {
				w.saveAlerts(name, nil)
			}
		}
		return electionTime
	}

	list := slices.DeleteFunc(slices.Clone(state.NotifiesOf(w.state)), func(x state.Notify) bool { return x.Spec.Heartbeat != 0 })
	for name := range w.ownAlerts {
		if _, ok := state.NotifyOf(w.state, name); !ok {
			w.saveAlerts(name, nil)
		}
	}

	w.watches = keepEntryPerNotify(w.watches, list)
	w.gossipAlertSent()
	for _, x := range list {
		name, watch := x.Spec.Name, w.watches[x.Spec.Name]
		w.saveAlerts(name, watch.Step(time.Now(), time.Duration(x.Spec.After), w.leaderPresence(known), w.ownAlerts[name]))
		if due := watch.Due(time.Now(), w.ownAlerts[name]); len(due) > 0 && w.deliver(ctx, w.state, x.Spec, &watch.Tracker, due) == nil {
			w.saveAlerts(name, alerts.MarkDelivered(w.ownAlerts[name], due))
		}
	}
	return alertPollInterval(list)
}

// leaderPresence collects the input for deciding whether to send a "no leader" alert. The local Raft server's view is not
// enough, because a single broken connection can mislead it. The leader still counts as present if gossip shows it alive, or
// if this host's reports reach it.
func (w *leaderLossWatcher) leaderPresence(known *state.State) alerts.LeaderStatus {
	m := w.cfg.Mesh
	other := func(h gossip.Member) bool { return h.Name != m.Self.Name }
	s := alerts.LeaderStatus{Planned: known.Maintenance().Active(), Covered: !w.hasSentAlert() && slices.ContainsFunc(m.Pool.Tagged(mesh.TagNotified), other)}
	if !w.lacksLeader() || slices.ContainsFunc(m.Pool.Tagged(mesh.TagLeader), other) || m.Router.Contact.IsRecent() {
		return s
	}
	s.Leaderless = &api.Leaderless{Quorum: m.Router.Quorum(), Host: m.Self.Name}
	for _, p := range m.Router.Servers() {
		if p.Healthy && p.Name < m.Self.Name {
			s.Rank++
		}
	}
	return s
}

// hasSentAlert reports whether a webhook has received the no-leader alert from this host, and not yet its resolution.
func (w *leaderLossWatcher) hasSentAlert() bool {
	for _, list := range w.ownAlerts {
		if slices.ContainsFunc(list, func(a state.Alert) bool { return a.Sent }) {
			return true
		}
	}
	return false
}

// gossipAlertSent announces in a gossip tag whether this host has an unresolved "no leader" alert out, so that other hosts
// do not send the same alert.
func (w *leaderLossWatcher) gossipAlertSent() {
	if w.hasSentAlert() {
		w.cfg.Tags.Set(mesh.TagNotified, "1")
	} else {
		w.cfg.Tags.Set(mesh.TagNotified, "")
	}
}

// saveAlerts writes one webhook's open alerts to this host's disk. A failed write is only logged: a full disk may be the
// very problem to report, and must not hold back the message.
func (w *leaderLossWatcher) saveAlerts(name string, list []state.Alert) {
	if slices.Equal(w.ownAlerts[name], list) {
		return
	}
	if w.ownAlerts[name] = list; len(list) == 0 {
		delete(w.ownAlerts, name)
	}
	w.gossipAlertSent()
	if err := w.cfg.Save(w.ownAlerts); err != nil {
		w.cfg.Logger.Warn("save alerts", "error", err)
	}
}
