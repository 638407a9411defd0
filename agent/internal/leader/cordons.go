package leader

import (
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// cordonedHosts returns the cordoned hosts, or nil if the mesh is frozen or ignores cordons.
func cordonedHosts(state *state.State, obs state.Observations) (hosts []string) {
	for name, o := range obs.Hosts {
		if o.Cordon != "" {
			hosts = append(hosts, name)
		}
	}
	if len(hosts) == 0 || obs.Freeze.All || planner.WhyCordonsAreIgnored(state, obs) != "" {
		return nil
	}
	return hosts
}

// cordonStart is the cause of a host's cordon, and when this leader first saw it.
type cordonStart struct {
	cause topology.Cordon
	at    time.Time
}

// trackCordon returns how long a host has had its present cause of a cordon. The caller holds mu.
func (hr *HostReports) trackCordon(host string, cause topology.Cordon, now time.Time) time.Duration {
	if cause == "" {
		delete(hr.cordons, host)
		return 0
	}
	if hr.cordons[host].cause != cause {
		hr.cordons[host] = cordonStart{cause, now}
	}
	return now.Sub(hr.cordons[host].at)
}

// renewableLeases returns the requested leases that the leader may renew. If the host's disk is broken, it leaves out the
// leases of singletons that must move off the host. Such a host cannot store the order to stop, so only the expiry of the
// lease stops the copy.
func (l *Leader) renewableLeases(st *state.State, req peerapi.LeaseRequest) []state.LeaseRef {
	member, _ := gossip.Find(l.cfg.Mesh.Pool.Members(), req.Host)
	if cordonOf(l.reports.Of(req.Host, time.Now()), member) != topology.CordonDisk {
		return req.Leases
	}
	return slices.DeleteFunc(slices.Clone(req.Leases), func(ref state.LeaseRef) bool {
		return slices.ContainsFunc(st.PlacementsOf(ref.App), func(p state.Placement) bool { return p.Host == req.Host && p.Leaving != "" })
	})
}

// emitCordons emits an event when a host cordons itself, and when it returns to service. The leader does this because the
// host may be unable to record an event.
func (t *publisher) emitCordons(obs state.Observations, revision uint64, now time.Time) {
	changed := map[string]bool{}
	for host, o := range obs.Hosts {
		_, known := t.cordoned[host]
		if begins := o.Cordon != "" && o.Cordon != topology.CordonReturning; !known && begins || known && o.Cordon == "" && o.HasRecentReport() {
			changed[host] = true
		}
	}

	for _, host := range slices.Sorted(maps.Keys(changed)) {
		if since, known := t.cordoned[host]; known {
			delete(t.cordoned, host)
			t.emitHealth(host, events.HostUncordoned{AfterMS: now.Sub(since).Milliseconds()}, revision)
			delete(t.healthEventID, host)
			continue
		}
		t.cordoned[host] = now
		t.emitHealth(host, events.HostCordoned{Cause: string(obs.Hosts[host].Cordon)}, revision)
	}
}
