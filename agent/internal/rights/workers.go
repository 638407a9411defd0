package rights

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// VisibleHosts returns the hosts that the caller may see. A worker sees only itself.
func (c Caller) VisibleHosts(hosts []api.Host) []api.Host {
	name, ok := c.Worker()
	return slices.DeleteFunc(hosts, func(h api.Host) bool { return ok && h.Name != name })
}

// StatusForWorker reduces an app's status to the locations of its data, which a worker needs to remove the app's
// leftover files.
func StatusForWorker(st topology.AppStatus) topology.AppStatus {
	out := topology.AppStatus{App: st.App, Created: st.Created}
	for _, d := range st.Data {
		out.Data = append(out.Data, topology.CopyData{Copy: d.Copy, Host: d.Host, OlderHost: d.OlderHost, Number: d.Number})
	}
	return out
}

// MemberMaySendEvent reports whether to trust an event received from a member. Workers are less trusted, so their events are
// accepted only if they are of a kind that the worker itself could have emitted, and not, for example, a leader's decision.
func MemberMaySendEvent(m gossip.Member, e events.Event) bool {
	return !mesh.IsWorker(m) || eventlog.WorkerRecords(m.Name, e)
}

// DropCopiesNotPlacedOn filters a worker's status response down to the copies that really are assigned to it. Without a
// leader, "ganglion exec" and "ganglion cp" use these responses to locate a copy. A malicious worker could otherwise attract
// such sessions by claiming copies of other hosts.
func DropCopiesNotPlacedOn(current *state.State, host string, answer []topology.AppStatus) []topology.AppStatus {
	for i, st := range answer {
		answer[i].Copies = slices.DeleteFunc(st.Copies, func(c topology.CopyStatus) bool {
			var key topology.CopyKey
			return key.UnmarshalText([]byte(c.ID)) != nil || key.App != st.App || !state.MayRun(current, host, key)
		})
	}
	return slices.DeleteFunc(answer, func(st topology.AppStatus) bool { return len(st.Copies) == 0 })
}
