package leader

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

const (
	reachQueryInterval = 3 * time.Second // the least time between two requests to one host
	maxReachQueries    = 4               // the most hosts that one poll asks
	portProbeReplyTTL  = 15 * time.Second
)

// closedPorts finds the ports of hosts that other hosts cannot reach. It reads the hosts' reports, and queries hosts
// that are alive in gossip but do not report. It is safe for concurrent use.
type closedPorts struct {
	self        string
	pool        *gossip.Pool
	reports     *HostReports
	connections *mesh.HostConnections
	calls       sync.WaitGroup
	missed      missedHosts

	mu                sync.Mutex
	asked             map[string]time.Time
	answers           map[string]portProbeReply // the answers of the hosts that were asked
	partlyClosedSince map[reach.Try]time.Time   // since when some hosts fail to reach a port that others do reach
	mustReprobe       map[string]bool           // hosts to ask for a new probe, because hosts disagree on whether a port is open
}

type portProbeReply struct {
	reach.Result
	receivedAt time.Time
}

// poll fetches port probe results from a few hosts whose regular reports are not arriving. The requests run in the
// background, so the caller must wait for c.calls after it cancels ctx.
func (c *closedPorts) poll(ctx context.Context, obs state.Observations, members []gossip.Member, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.asked, func(_ string, at time.Time) bool { return now.Sub(at) >= reachQueryInterval })
	left := maxReachQueries
	for _, voters := range []bool{true, false} { // voters first: each of them probes the leader's ports
		for _, m := range members {
			_, asked := c.asked[m.Name]
			if left == 0 || asked || m.Name == c.self || (m.Tags[mesh.TagRaftID] != "") != voters || !mesh.Suspect(obs.Hosts[m.Name]) {
				continue
			}
			left--
			c.asked[m.Name] = now
			c.calls.Go(func() { c.fetchProbeResults(ctx, m) })
		}
	}
}

func (c *closedPorts) fetchProbeResults(ctx context.Context, m gossip.Member) {
	ctx, cancel := context.WithTimeout(ctx, mesh.TryTimeout)
	defer cancel()
	var res reach.Result
	if c.connections.ClientForMember(m).Get(ctx, "/v1/local/reach", nil, &res) != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answers[m.Name] = portProbeReply{res, time.Now()}
}

// probeResults returns the current results of the hosts' port probes, by the probing host. It may be empty if none has failed.
func (c *closedPorts) probeResults(now time.Time) map[string]reach.Result {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.answers, func(_ string, t portProbeReply) bool { return now.Sub(t.receivedAt) > portProbeReplyTTL })
	results := c.reports.portProbeResults(now, len(c.answers) > 0)
	for host, t := range c.answers {
		if _, reports := results[host]; !reports {
			results[host] = t.Result
		}
	}
	return results
}

// findings returns the closed ports of the hosts that are alive in gossip or report to the leader.
func (c *closedPorts) findings(members []gossip.Member, now time.Time) []reach.Finding {
	results := c.probeResults(now)
	if len(results) == 0 {
		return nil
	}
	known := mesh.ByName(members)
	return slices.DeleteFunc(reach.Diagnose(mesh.BuildProbeRing(members, now), results), func(f reach.Finding) bool {
		_, reports := results[f.Host]
		return !reports && known[f.Host].Status != gossip.StatusAlive
	})
}

// scheduleReprobes makes hosts repeat their probes of a port that has just become unreachable for some of them. The regular
// probes are too rare to wait for.
func (c *closedPorts) scheduleReprobes(findings []reach.Finding, members []gossip.Member, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.partlyClosedSince
	c.partlyClosedSince, c.mustReprobe = map[reach.Try]time.Time{}, map[string]bool{}
	if len(findings) == 0 {
		return
	}

	ring := mesh.BuildProbeRing(members, now)
	for _, f := range findings {
		t := reach.Try{Host: f.Host, Port: f.Port}
		if !f.Some {
			continue
		}
		if c.partlyClosedSince[t] = now; !before[t].IsZero() {
			c.partlyClosedSince[t] = before[t]
		}
		if now.Sub(c.partlyClosedSince[t]) < mesh.RecheckGap {
			for _, host := range ring.HostsProbing(t) {
				c.mustReprobe[host] = true
			}
		}
	}
}

// shouldReprobe reports whether a host is to probe the ports of other hosts again now.
func (c *closedPorts) shouldReprobe(host string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mustReprobe[host]
}

// findingsToShow returns the findings, except those that may only show that a host has ended.
func (c *closedPorts) findingsToShow(members []gossip.Member, now time.Time) []reach.Finding {
	return slices.DeleteFunc(c.findings(members, now), func(f reach.Finding) bool {
		targets := []string{f.Host}
		if f.Out {
			targets = f.From
		}
		return !slices.ContainsFunc(targets, func(host string) bool { return c.missed.pointsToNetwork(host, now) })
	})
}

// closedPortWarnings describes the closed ports of each host.
func closedPortWarnings(findings []reach.Finding, members []gossip.Member) map[string][]string {
	known := mesh.ByName(members)
	findings = slices.DeleteFunc(slices.Clone(findings), func(f reach.Finding) bool {
		return f.Some && f.Port == reach.GossipUDP // UDP probes that fail from only some hosts may be ordinary packet loss
	})
	return reach.BlockedPortWarnings(findings, func(host string, p reach.Port) int { return mesh.PortNumber(known[host], p) })
}

// hostsWithBlockedMeshPort returns the hosts that cannot be voters, because the mesh port is blocked to or from them. A
// host's port counts as closed only if the leader, or at least two other hosts, failed to connect to it.
func (c *closedPorts) hostsWithBlockedMeshPort(members []gossip.Member, now time.Time) map[string]bool {
	out := map[string]bool{}
	findings := c.findings(members, now)
	c.scheduleReprobes(findings, members, now)
	for _, f := range findings {
		if f.Port != reach.Mesh || f.Some {
			continue
		}
		confirmed := f.Out || len(f.From) > 1 || slices.Contains(f.From, c.self)
		// Some hosts claim that the leader's own port is closed. Disbelieve that if reports from any of them still arrive,
		// because reports use the same port.
		if f.Host == c.self && !f.Out {
			confirmed = !slices.ContainsFunc(f.From, func(host string) bool {
				_, reports := c.reports.Of(host, now).Current()
				return reports
			})
		}
		if confirmed {
			out[f.Host] = true
		}
	}
	return out
}
