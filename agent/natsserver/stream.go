package natsserver

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// streamGrace is how long the event stream must be failing before the host reports it. A change of the voters takes less.
const streamGrace = 20 * time.Second

// StreamUpstream narrows a publisher's choice of NATS servers to those with JetStream enabled. It does not modify its
// argument.
func (n *Slot) StreamUpstream(all events.Upstream) events.Upstream {
	narrow := all
	narrow.Local = func() events.InProcess {
		if n.replica.failure.Load() != nil {
			return nil
		}
		return n.Local()
	}
	narrow.Servers = func() (urls []string) {
		has := map[string]bool{}
		for _, m := range n.pool.Tagged(mesh.TagNATS) {
			has["nats://"+net.JoinHostPort(m.Addr, m.Tags[mesh.TagNATS])] = m.Name != n.self.Name && m.Tags[mesh.TagStream] != ""
		}
		for _, url := range all.Servers() {
			if has[url] {
				urls = append(urls, url)
			}
		}
		return urls
	}
	return narrow
}

// WatchStream shows a warning on this host while the JetStream event stream is failing. If this host is no longer a voter,
// it also deletes the local JetStream data, provided that the stream is healthy. It runs until ctx ends.
func (n *Slot) WatchStream(ctx context.Context, stream *events.Stream, notes *mesh.Notes) error {
	lastHealthy := time.Now()
	for sleep.For(ctx, sleep.Tick(pollInterval)) {
		votes := n.isVoter()
		note := streamNote(n.pool.Members(), votes, n.replica != nil, n.replicaErr(), stream.Err())
		if note == "" {
			lastHealthy = time.Now()
		}
		if note == "" || time.Since(lastHealthy) >= streamGrace {
			notes.Set(health.HostEvents, "stream", note)
		}
		if n.replica != nil && !votes && n.server.Load() == nil && stream.Err() == nil && len(n.pool.Tagged(mesh.TagNATS)) > 0 {
			n.dropReplica()
		}
	}
	return nil
}

// dropReplica deletes this host's JetStream data, unless the embedded NATS server is starting or running.
func (n *Slot) dropReplica() {
	if !n.serving.TryLock() {
		return
	}
	defer n.serving.Unlock()
	if err := os.RemoveAll(n.replica.cfg.Dir); err != nil {
		n.log.Debug("delete the replica of the stream", "error", err)
	}
}

// streamNote returns this host's warning about the event stream, or "". One cause is that the setting nats_stream differs
// between hosts. Voters always warn about that. Other hosts do so only if it leaves them with no server for the stream.
func streamNote(members []gossip.Member, votes, embedded bool, replica, feed error) string {
	var off []string
	served := false
	for _, m := range members {
		switch {
		case m.Status != gossip.StatusAlive:
		case m.Tags[mesh.TagStream] != "":
			served = served || m.Tags[mesh.TagNATS] != ""
		case votes || m.Tags[mesh.TagNATS] != "":
			off = append(off, m.Name)
		}
	}

	const kept = "; events are kept and sent later"
	switch {
	case errors.Is(replica, events.ErrReplicaStopped):
		return "this voter has stopped its replica of the event stream: free space on the disk of data_dir" + kept
	case len(off) > 0 && (votes || embedded && !served):
		return "nats_stream is on here, but off on " + listFirstFew(off) + ": give it the same value on every host, and restart the agents"
	case errors.Is(replica, events.ErrBoundsDiffer):
		return "the voters differ in nats_stream_age or nats_stream_size: give each the same value on every voter, and restart the agents"
	case replica != nil:
		return "the event stream does not work: " + replica.Error() + "; check the voters with ganglion peers" + kept
	case feed != nil && embedded:
		return "events do not reach the stream: check the voters and their NATS ports with ganglion hosts" + kept
	case feed != nil:
		return "events do not reach the stream on your NATS servers: " + feed.Error() + "; see docs/event-stream.md" + kept
	}
	return ""
}

// listFirstFew joins the first five names, and adds how many more there are.
func listFirstFew(names []string) string {
	const most = 5
	if len(names) > most {
		return strings.Join(names[:most], ", ") + " and " + strconv.Itoa(len(names)-most) + " more"
	}
	return strings.Join(names, ", ")
}
