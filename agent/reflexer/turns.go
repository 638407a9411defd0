package reflexer

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// hearAllPhases is how long a new agent needs to hear the phase of each host.
const hearAllPhases = reflexes.PhaseRepeat + budgetListen

// turns carries the phases of rules between the engine and gossip. Two versions of a rule take the
// same turns.
type turns struct {
	pool    *gossip.Pool
	revoked func(hostID string) bool // reports whether a host was removed from the mesh
	started time.Time
}

// announceWants gossips which rules want to act here.
func (t *turns) announceWants(rules []string) {
	for i := range rules {
		rules[i] = plainRule(rules[i])
	}
	t.pool.AnnouncePending(slices.Compact(slices.Sorted(slices.Values(rules))))
}

func (t *turns) announcePhase(a reflexes.Announcement) {
	t.pool.AnnouncePhase(plainRule(a.Rule), uint8(a.Phase))
}

// describe adds to an Authority what the other hosts do about the rule of a firing.
func (t *turns) describe(f reflexes.Firing, a *reflexes.Authority) {
	rule := plainRule(f.Rule)
	a.SameRule = 1 + t.pool.PendingHosts(rule)
	a.JustStarted = time.Since(t.started) < hearAllPhases
	for _, heard := range t.pool.Phases(rule, reflexes.PhaseExpiry) {
		a.Others = append(a.Others, reflexes.HostPhase{Host: heard.Host, Phase: reflexes.Phase(heard.Phase), Before: heard.Before})
	}

	// An action that takes its host off the network leaves no announcement of its failure.
	a.CutOff = len(f.Awaited) > 0 && !t.reachesAnother()
	for _, host := range f.Awaited {
		heard := slices.ContainsFunc(a.Others, func(other reflexes.HostPhase) bool { return other.Host == host })
		if !heard && t.isUnreachable(host) {
			a.Others = append(a.Others, reflexes.HostPhase{Host: host, Phase: reflexes.PhaseLost})
		}
	}
}

// isUnreachable reports whether a host has failed or shut down, and still belongs to the mesh.
func (t *turns) isUnreachable(host string) bool {
	return slices.ContainsFunc(t.pool.Members(), func(m gossip.Member) bool {
		return m.Name == host && m.Status != gossip.StatusAlive && !t.revoked(m.Tags[mesh.TagHostID])
	})
}

// reachesAnother reports whether a host has lately answered a probe of this one. The list of members
// cannot tell: a host that is cut off from a large mesh takes minutes to find all of them failed.
func (t *turns) reachesAnother() bool {
	return slices.ContainsFunc(t.pool.Members(), func(m gossip.Member) bool {
		_, age, answered := t.pool.RTT(m.Name)
		return answered && age < reflexes.PhaseExpiry
	})
}
