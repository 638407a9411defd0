package reflexer

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// hearAllPhases is how long a newly started agent must listen to gossip until it has heard the rule phases of every host.
const hearAllPhases = reflexes.PhaseRepeat + budgetListen

// ruleTurnTaking exchanges the phases of rules between the engine and gossip, so that hosts take turns to act on the same rule.
// Two versions of a rule share their turns.
type ruleTurnTaking struct {
	pool    *gossip.Pool
	revoked func(hostID string) bool // reports whether a host was removed from the mesh
	started time.Time
}

// announceRulesWantingToAct gossips which rules want to act here.
func (t *ruleTurnTaking) announceRulesWantingToAct(rules []string) {
	for i := range rules {
		rules[i] = baseRuleName(rules[i])
	}
	t.pool.AnnouncePending(slices.Compact(slices.Sorted(slices.Values(rules))))
}

func (t *ruleTurnTaking) announcePhase(a reflexes.Announcement) {
	t.pool.AnnouncePhase(baseRuleName(a.Rule), uint8(a.Phase))
}

// addOtherHostsProgress fills in the fields of an Authority that describe how far other hosts have got with the firing's
// rule, according to gossip.
func (t *ruleTurnTaking) addOtherHostsProgress(f reflexes.Firing, a *reflexes.Authority) {
	rule := baseRuleName(f.Rule)
	a.SameRule = 1 + t.pool.PendingHosts(rule)
	a.JustStarted = time.Since(t.started) < hearAllPhases
	for _, heard := range t.pool.Phases(rule, reflexes.PhaseExpiry) {
		a.Others = append(a.Others, reflexes.HostPhase{Host: heard.Host, Phase: reflexes.Phase(heard.Phase), Before: heard.Before})
	}

	// An action that takes its host off the network cannot announce its failure, so an unreachable host counts as lost.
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
