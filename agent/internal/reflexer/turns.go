package reflexer

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// hearAllPhases is how long a newly started agent needs to learn from gossip which other hosts are acting on which rules.
const hearAllPhases = reflexes.PhaseRepeat + budgetListen

// crossHostCoordinator keeps hosts from all acting at once when the same rule triggers on many of them. It gossips this host's
// progress with each rule, and gives the engine the progress of the other hosts. The old and the new version of a rule count
// as one rule.
type crossHostCoordinator struct {
	pool    *gossip.Pool
	revoked func(hostID string) bool // reports whether a host was removed from the mesh
	started time.Time
}

// gossipPendingRules gossips the names of the rules that have triggered on this host and are waiting to act.
func (c *crossHostCoordinator) gossipPendingRules(rules []string) {
	for i := range rules {
		rules[i] = baseRuleName(rules[i])
	}
	c.pool.AnnouncePendingActions(slices.Compact(slices.Sorted(slices.Values(rules))))
}

func (c *crossHostCoordinator) gossipRuleProgress(a reflexes.ActionProgressMessage) {
	c.pool.AnnounceActionProgress(baseRuleName(a.Rule), uint8(a.Phase))
}

// addOtherHostsProgress looks up in gossip which other hosts have triggered the same rule, and how far their actions have
// got. It adds that to the safety checks, so that the engine can decide whether it is this host's turn.
func (c *crossHostCoordinator) addOtherHostsProgress(f reflexes.Firing, checks *reflexes.SafeguardInputs) {
	rule := baseRuleName(f.Rule)
	checks.SameRule = 1 + c.pool.CountHostsWaitingToAct(rule)
	checks.JustStarted = time.Since(c.started) < hearAllPhases
	for _, heard := range c.pool.ActionProgressOfPeers(rule, reflexes.PhaseExpiry) {
		checks.Others = append(checks.Others, reflexes.PeerActionProgress{Host: heard.Host, Phase: reflexes.ActionPhase(heard.Phase), Before: heard.Before})
	}

	// This host may be waiting for other hosts to finish the same action. If the action has knocked one of them off the
	// network, that host cannot report the failure. So mark an awaited host as lost once it is unreachable.
	checks.CutOff = len(f.Awaited) > 0 && !c.anyPeerAnsweredRecently()
	for _, host := range f.Awaited {
		heard := slices.ContainsFunc(checks.Others, func(other reflexes.PeerActionProgress) bool { return other.Host == host })
		if !heard && c.isUnreachable(host) {
			checks.Others = append(checks.Others, reflexes.PeerActionProgress{Host: host, Phase: reflexes.PhaseLost})
		}
	}
}

// isUnreachable reports whether a host has failed or shut down, and still belongs to the mesh.
func (c *crossHostCoordinator) isUnreachable(host string) bool {
	return slices.ContainsFunc(c.pool.Members(), func(m gossip.Member) bool {
		return m.Name == host && m.Status != gossip.StatusAlive && !c.revoked(m.Tags[mesh.TagHostID])
	})
}

// anyPeerAnsweredRecently reports whether another host has recently answered a probe of this host. The member list cannot show
// that: a host that is cut off from a large mesh takes minutes to mark all members as failed.
func (c *crossHostCoordinator) anyPeerAnsweredRecently() bool {
	return slices.ContainsFunc(c.pool.Members(), func(m gossip.Member) bool {
		_, age, answered := c.pool.RTT(m.Name)
		return answered && age < reflexes.PhaseExpiry
	})
}
