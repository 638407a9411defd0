package natsserver

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// streamGrace is how long the event stream must be failing before the host reports it. A change of the voters takes less.
const streamGrace = 20 * time.Second

// RestrictToJetStreamServers narrows a publisher's choice of NATS servers to those with JetStream enabled. It does not modify its
// argument.
func (mgr *Manager) RestrictToJetStreamServers(upstream eventlog.Upstream) eventlog.Upstream {
	narrow := upstream
	narrow.Local = func() eventlog.InProcess {
		if mgr.jetStream.failure.Load() != nil {
			return nil
		}
		return mgr.EmbeddedServer()
	}
	narrow.Servers = func() (urls []string) {
		has := map[string]bool{}
		for _, m := range mgr.pool.Tagged(mesh.TagNATS) {
			has["nats://"+net.JoinHostPort(m.Addr, m.Tags[mesh.TagNATS])] = m.Name != mgr.self.Name && m.Tags[mesh.TagStream] != ""
		}
		for _, url := range upstream.Servers() {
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
func (mgr *Manager) WatchStream(ctx context.Context, stream *eventlog.Stream, warnings *mesh.HostWarnings) error {
	lastHealthy := time.Now()
	for sleep.For(ctx, sleep.UntilNextTick(pollInterval)) {
		votes := mgr.hostIsVoter()
		note := eventStreamWarning(mgr.pool.Members(), votes, mgr.jetStream != nil, mgr.jetStreamErr(), stream.Err())
		if note == "" {
			lastHealthy = time.Now()
		}
		if note == "" || time.Since(lastHealthy) >= streamGrace {
			warnings.Set(troubles.HostEvents, "stream", note)
		}
		if mgr.jetStream != nil && !votes && mgr.server.Load() == nil && stream.Err() == nil && len(mgr.pool.Tagged(mesh.TagNATS)) > 0 {
			mgr.deleteJetStreamData()
		}
	}
	return nil
}

// deleteJetStreamData deletes this host's JetStream data, unless the embedded NATS server is starting or running.
func (mgr *Manager) deleteJetStreamData() {
	if !mgr.serving.TryLock() {
		return
	}
	defer mgr.serving.Unlock()
	if err := os.RemoveAll(mgr.jetStream.cfg.Dir); err != nil {
		mgr.log.Debug("delete the replica of the stream", "error", err)
	}
}

// eventStreamWarning returns this host's warning about the event stream, or "". One cause is that the setting nats_stream differs
// between hosts. Voters always warn about that. Other hosts do so only if it leaves them with no server for the stream.
func eventStreamWarning(members []gossip.Member, isVoter, usesEmbeddedNATS bool, jetStreamErr, publishErr error) string {
	var off []string
	served := false
	for _, m := range members {
		switch {
		case m.Status != gossip.StatusAlive:
		case m.Tags[mesh.TagStream] != "":
			served = served || m.Tags[mesh.TagNATS] != ""
		case isVoter || m.Tags[mesh.TagNATS] != "":
			off = append(off, m.Name)
		}
	}

	const kept = "; events are kept and sent later"
	switch {
	case errors.Is(jetStreamErr, eventlog.ErrReplicaStopped):
		return "this voter has stopped its replica of the event stream: free space on the disk of data_dir" + kept
	case len(off) > 0 && (isVoter || usesEmbeddedNATS && !served):
		return "nats_stream is on here, but off on " + listFirstFew(off) + ": give it the same value on every host, and restart the agents"
	case errors.Is(jetStreamErr, eventlog.ErrBoundsDiffer):
		return "the voters differ in nats_stream_age or nats_stream_size: give each the same value on every voter, and restart the agents"
	case jetStreamErr != nil:
		return "the event stream does not work: " + jetStreamErr.Error() + "; check the voters with ganglion peers" + kept
	case publishErr != nil && usesEmbeddedNATS:
		return "events do not reach the stream: check the voters and their NATS ports with ganglion hosts" + kept
	case publishErr != nil:
		return "events do not reach the stream on your NATS servers: " + publishErr.Error() + "; see docs/event-stream.md" + kept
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
