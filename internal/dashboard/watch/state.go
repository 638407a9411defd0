package watch

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const (
	// slowReadAfter is how long a read may take before the overview shows that the leader does not answer. The agent itself
	// waits much longer for a leader.
	slowReadAfter = 2 * time.Second
	// readTimeout ends a request to an agent that hangs.
	readTimeout = 30 * time.Second
)

// followState reads the apps, the hosts and the mesh whenever one of them may have changed.
func (w *watcher) followState(ctx context.Context) {
	cursor := ""
	for {
		cursor = w.readState(ctx, w.awaitStatus(ctx, cursor))
		wakeup.Send(w.readRisks)
		wakeup.Send(w.readOutputs)
		wait := minRequestInterval(w.input())
		if isLeaderless(w.input()) { // poll less often, because without a leader each read queries all hosts
			wait = pollInterval(w.input()) / 2
		}
		if !sleep.For(ctx, wait) {
			return
		}
	}
}

// appsStatus is the status of all apps at one moment, with the cursor for the next long poll.
type appsStatus struct {
	apps   []topology.AppStatus
	cursor string
}

func (w *watcher) getStatus(ctx context.Context, after string) (*appsStatus, error) {
	apps, cursor, err := w.client.StatusAfter(ctx, "", after)
	if err != nil {
		return nil, err
	}
	return &appsStatus{apps, cursor}, nil
}

// awaitStatus long-polls for the next status after cursor. It returns nil after pollInterval, after an event about a host,
// and on an error.
func (w *watcher) awaitStatus(ctx context.Context, cursor string) (next *appsStatus) {
	if cursor == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pollInterval(w.input()))
	var asking sync.WaitGroup
	asking.Go(func() {
		defer cancel()
		next, _ = w.getStatus(ctx, cursor) // after an error, readState requests the status again
	})
	select {
	case <-ctx.Done():
	case <-w.stale:
	}
	cancel()
	asking.Wait()
	return next
}

// readState reads the agent's version, the hosts and the mesh, and the apps' status unless s has it already. It returns the
// cursor of the status.
func (w *watcher) readState(ctx context.Context, s *appsStatus) (cursor string) {
	reading, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	// While the leader is slow, show what the agent knows by itself.
	waiting, answered := context.WithCancel(reading)
	var late sync.WaitGroup
	late.Go(func() {
		for sleep.For(waiting, slowReadAfter) {
			w.readHostsWithoutLeader(waiting)
		}
	})

	var mesh api.Mesh
	var hosts []api.Host
	agent, err := w.client.Version(reading)
	reads := w.client.Stale()
	if err == nil && s == nil {
		s = &appsStatus{}
		s.apps, s.cursor, err = reads.Apps(reading, "")
	}
	if err == nil {
		hosts, err = reads.Hosts(reading)
	}
	if err == nil {
		mesh, err = reads.Mesh(reading)
	}

	answered()
	late.Wait()
	if err != nil {
		w.readHostsWithoutLeader(ctx)
		return ""
	}

	w.update(func(in *overview.Input) {
		var fault *troubles.Fault
		if reads.Leaderless != nil {
			fault, hosts = &troubles.Fault{NoLeader: true, Leaderless: reads.Leaderless}, withLastKnownHostDetails(hosts, in.Hosts)
			s.cursor = ""
		}
		in.Agent, in.Mesh, in.Hosts, in.Apps, in.Fault = agent, mesh, hosts, s.apps, fault
	})
	return s.cursor
}

func isLeaderless(in overview.Input) bool { return in.Fault != nil && in.Fault.Leaderless != nil }

// readHostsWithoutLeader records what the agent knows without a leader, or that it does not answer. The apps
// stay as they were last read.
func (w *watcher) readHostsWithoutLeader(ctx context.Context) {
	reading, cancel := context.WithTimeout(ctx, slowReadAfter)
	defer cancel()
	var hosts []api.Host
	agent, err := w.client.Version(reading)
	if err == nil {
		hosts, err = w.client.Local().Hosts(reading)
	}

	switch {
	case ctx.Err() != nil: // cancelled, normally because the leader's answer has arrived: discard this fallback
	case err != nil && reading.Err() != nil:
		w.update(func(in *overview.Input) { in.Fault = &troubles.Fault{Error: "it hangs, or its host is overloaded"} })
	case err != nil:
		w.update(func(in *overview.Input) { in.Fault = &troubles.Fault{Error: PlainError(err).Error()} })
	default:
		w.update(func(in *overview.Input) {
			// Use this agent's view only as a last resort. If the overview already shows a status merged from all reachable
			// hosts, keep that.
			if !isLeaderless(*in) {
				in.Agent, in.Hosts, in.Fault = agent, withLastKnownHostDetails(hosts, in.Hosts), &troubles.Fault{NoLeader: true}
			}
		})
	}
}

// withLastKnownHostDetails fills in the labels, drain state and role of the hosts that gossip lists. Only a leader knows those, so they are
// copied from its last answer, the second argument.
func withLastKnownHostDetails(hosts, known []api.Host) []api.Host {
	for i, h := range hosts {
		if k := slices.IndexFunc(known, func(k api.Host) bool { return k.Name == h.Name }); k >= 0 {
			if hosts[i].Labels = known[k].Labels; !h.Stale { // an entry marked Stale comes with its own Drain and Role
				hosts[i].Drain, hosts[i].Role = known[k].Drain, known[k].Role
			}
		}
		if hosts[i].Role == "leader" {
			hosts[i].Role = "voter"
		}
	}
	return hosts
}
