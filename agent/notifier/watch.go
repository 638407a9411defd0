package notifier

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/alerts"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// electionTime is how long a host without a leader waits before it reads the declarations, which
// may replay its log.
const electionTime = 5 * time.Second

// watcher sends the loss of the leader, and its end. Its alerts are on this host's disk, because
// nothing can be committed.
type watcher struct {
	*Notifier
	own     map[string][]topology.Alert // by declaration
	watches map[string]*alerts.Watch    // likewise
	state   *topology.State             // the last one that this host's Raft server had
}

// Run watches for the loss of the leader until ctx ends. It sleeps while this host has no Raft server,
// or that server hears a leader.
func (n *Notifier) Run(ctx context.Context) error {
	w := &watcher{Notifier: n, own: map[string][]topology.Alert{}}
	maps.Copy(w.own, n.cfg.Load())
	for ctx.Err() == nil {
		moved, elected := n.cfg.Mesh.Raft.Changed(), (<-chan struct{})(nil)
		if node := n.cfg.Mesh.Raft.Node(); node != nil {
			elected = node.Leadership()
		}
		switch {
		case len(w.own) > 0 || w.state != nil && w.vacant():
			pause.For(ctx, w.step(ctx))
		case w.vacant():
			if pause.For(ctx, electionTime) && w.vacant() {
				w.state = topology.New()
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

// vacant reports whether this host has a Raft server that hears no leader.
func (w *watcher) vacant() bool {
	node := w.cfg.Mesh.Raft.Node()
	if node == nil {
		return false
	}
	st := node.Status()
	return st.LeaderAddr == "" && !st.Removed
}

// step looks once, posts what is due, and returns the time until the next look.
func (w *watcher) step(ctx context.Context) time.Duration {
	m := w.cfg.Mesh
	known := m.Router.KnownState()
	if known.MeshID() != "" {
		w.state = known
	} else if w.state == nil || w.state.MeshID() == "" {
		if m.Raft.Node() == nil && m.Router.Contact.Holds() { // without its log, this host has no address for the end
			for name := range w.own {
				w.keep(name, nil)
			}
		}
		return electionTime
	}
	list := slices.DeleteFunc(slices.Clone(topology.NotifiesOf(w.state)), func(x topology.Notify) bool { return x.Spec.Heartbeat != 0 })
	for name := range w.own {
		if _, ok := topology.NotifyOf(w.state, name); !ok {
			w.keep(name, nil)
		}
	}
	w.watches = follow(w.watches, list)
	w.advertise()
	for _, x := range list {
		name, watch := x.Spec.Name, w.watches[x.Spec.Name]
		w.keep(name, watch.Step(time.Now(), time.Duration(x.Spec.After), w.sighting(known), w.own[name]))
		if due := watch.Due(time.Now(), w.own[name]); len(due) > 0 && w.deliver(ctx, w.state, x.Spec, &watch.Tracker, due) == nil {
			w.keep(name, alerts.Delivered(w.own[name], due))
		}
	}
	return every(list)
}

// sighting returns what this host knows of the leader. A leader that gossip calls alive counts, and so
// does one that gets this host's reports: then only the way between two Raft servers is broken.
func (w *watcher) sighting(known *topology.State) alerts.Sighting {
	m := w.cfg.Mesh
	other := func(h gossip.Member) bool { return h.Name != m.Self.Name }
	s := alerts.Sighting{Planned: known.Maintenance().Active(), Covered: !w.sent() && slices.ContainsFunc(m.Pool.Tagged(mesh.TagNotified), other)}
	if !w.vacant() || slices.ContainsFunc(m.Pool.Tagged(mesh.TagLeader), other) || m.Router.Contact.Holds() {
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

// sent reports whether a webhook has got the trouble from this host, and not yet its end.
func (w *watcher) sent() bool {
	for _, list := range w.own {
		if slices.ContainsFunc(list, func(a topology.Alert) bool { return a.Sent }) {
			return true
		}
	}
	return false
}

// advertise notifies the other survivors that they need not send the trouble.
func (w *watcher) advertise() {
	if w.sent() {
		w.cfg.Tags.Set(mesh.TagNotified, "1")
	} else {
		w.cfg.Tags.Set(mesh.TagNotified, "")
	}
}

// keep stores the alerts of a declaration. A full disk, which may be the cause of the trouble, holds
// no message back.
func (w *watcher) keep(name string, list []topology.Alert) {
	if slices.Equal(w.own[name], list) {
		return
	}
	if w.own[name] = list; len(list) == 0 {
		delete(w.own, name)
	}
	w.advertise()
	if err := w.cfg.Save(w.own); err != nil {
		w.cfg.Logger.Warn("save alerts", "error", err)
	}
}
