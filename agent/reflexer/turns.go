package reflexer

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// hearAllPhases is how long a newly started agent needs to learn from gossip which other hosts are acting on which rules.
const hearAllPhases = reflexes.PhaseRepeat + budgetListen

// ruleTurnTaking keeps hosts from all acting at once when the same rule triggers on many of them. It gossips this host's
// progress with each rule, and gives the engine the progress of the other hosts. The old and the new version of a rule count
// as one rule.
type ruleTurnTaking struct {
	pool    *gossip.Pool
	revoked func(hostID string) bool // reports whether a host was removed from the mesh
	started time.Time
}

// announceRulesWantingToAct gossips the names of the rules that have triggered on this host and are waiting to act.
func (t *ruleTurnTaking) announceRulesWantingToAct(rules []string) {
	for i := range rules {
		rules[i] = baseRuleName(rules[i])
	}
	t.pool.AnnouncePending(slices.Compact(slices.Sorted(slices.Values(rules))))
}

func (t *ruleTurnTaking) announcePhase(a reflexes.Announcement) {
	t.pool.AnnouncePhase(baseRuleName(a.Rule), uint8(a.Phase))
}

// addOtherHostsProgress looks up in gossip which other hosts have triggered the same rule, and how far their actions have
// got. It adds that to the safety checks, so that the engine can decide whether it is this host's turn.
func (t *ruleTurnTaking) addOtherHostsProgress(f reflexes.Firing, a *reflexes.Authority) {
	rule := baseRuleName(f.Rule)
	a.SameRule = 1 + t.pool.PendingHosts(rule)
	a.JustStarted = time.Since(t.started) < hearAllPhases
	for _, heard := range t.pool.Phases(rule, reflexes.PhaseExpiry) {
		a.Others = append(a.Others, reflexes.HostPhase{Host: heard.Host, Phase: reflexes.Phase(heard.Phase), Before: heard.Before})
	}

	// This host may be waiting for other hosts to finish the same action. If the action has knocked one of them off the
	// network, that host cannot report the failure. So mark an awaited host as lost once it is unreachable.
	a.CutOff = len(f.Awaited) > 0 && !t.reachesAnotherHost()
	for _, host := range f.Awaited {
		heard := slices.ContainsFunc(a.Others, func(other reflexes.HostPhase) bool { return other.Host == host })
		if !heard && t.isUnreachable(host) {
			a.Others = append(a.Others, reflexes.HostPhase{Host: host, Phase: reflexes.PhaseLost})
		}
	}
}

// isUnreachable reports whether a host has failed or shut down, and still belongs to the mesh.
func (t *ruleTurnTaking) isUnreachable(host string) bool {
	return slices.ContainsFunc(t.pool.Members(), func(m gossip.Member) bool {
		return m.Name == host && m.Status != gossip.StatusAlive && !t.revoked(m.Tags[mesh.TagHostID])
	})
}

// reachesAnotherHost reports whether another host has recently answered a probe of this host. The member list cannot show
// that: a host that is cut off from a large mesh takes minutes to mark all members as failed.
func (t *ruleTurnTaking) reachesAnotherHost() bool {
	return slices.ContainsFunc(t.pool.Members(), func(m gossip.Member) bool {
		_, age, answered := t.pool.RTT(m.Name)
		return answered && age < reflexes.PhaseExpiry
	})
}
