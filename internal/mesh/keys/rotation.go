package keys

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// HostReports holds the last report of each host at the leader.
type HostReports interface {
	Of(host string, now time.Time) mesh.LastReport
}

// Status returns the keys of each host as the leader sees them, and the reason why a rotation waits.
func Status(meshState *state.State, members []gossip.Member, reports HostReports, now time.Time) api.KeyStatus {
	rotation, gossiped := meshState.Trust().Rotation, mesh.ByName(members)
	st := api.KeyStatus{Generation: rotation.Generation(), Phase: rotation.Phase(), Hosts: []api.HostKeys{}}
	for _, h := range meshState.Hosts() {
		m := gossiped[h.Name]
		last := reports.Of(h.Name, now)
		r, reported := last.LastKnown()
		_, current := last.Current()
		reported = reported && r.HostID == h.ID
		one := api.HostKeys{
			Host:    h.Name,
			Away:    m.Status != gossip.StatusAlive && (!reported || !current),
			Current: rotation.Step == 0,
		}
		if reported && r.Keys != nil {
			one.Current, one.CertificateEnds = r.Keys.GossipStep == rotation.Step, time.Unix(r.Keys.CertificateEnds, 0).UTC()
		}
		st.Hosts = append(st.Hosts, one)
	}
	st.Waiting = rotationWaitReason(st)
	return st
}

// rotationWaitReason returns why the current phase of a gossip key rotation is not complete, or "" if it is. Every reachable
// host must confirm the phase, and so must at least half of all hosts. The second rule keeps a leader from advancing while
// it sees only a few hosts, as after a restart or in a network partition.
func rotationWaitReason(st api.KeyStatus) string {
	var lacking []string
	current := 0
	for _, h := range st.Hosts {
		switch {
		case h.Current:
			current++
		case !h.Away:
			lacking = append(lacking, h.Host)
		}
	}

	switch {
	case len(lacking) > 0:
		return "no confirmation from " + listHosts(lacking)
	case 2*current < len(st.Hosts) && st.Phase != topology.GossipSteady:
		return fmt.Sprintf("only %d of %d hosts have confirmed, and half are needed: start or remove the hosts that are away", current, len(st.Hosts))
	}
	return ""
}

// listHosts joins the names of the first hosts, and counts the rest.
func listHosts(hosts []string) string {
	const most = 10
	if len(hosts) <= most {
		return strings.Join(hosts, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(hosts[:most], ", "), len(hosts)-most)
}

// AdvanceKeyRotation ends the present phase of a rotation if it is complete. The leader calls it after each
// decision; without a rotation it does nothing.
func AdvanceKeyRotation(ctx context.Context, node *consensus.Node, pool *gossip.Pool, reports HostReports) error {
	st := node.State()
	rotation := st.Trust().Rotation
	if rotation.Phase() == topology.GossipSteady || Status(st, pool.Members(), reports, time.Now()).Waiting != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	res, err := node.Apply(ctx, state.Command{RotateGossip: &state.RotateGossipKey{After: rotation.Step}})
	if err == nil && res.Err != nil {
		return res.Err
	}
	return err
}
