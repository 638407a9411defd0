package server

import (
	"net/http"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// This file authorizes the requests of workers, the less trusted hosts that may only run their copies. The normal route
// permissions do not apply to them. Instead, they may call only the routes in the allowlist below.

// worker reports whether the request originally came from a worker host, and returns that host's name.
func (c caller) worker() (name string, ok bool) {
	return strings.CutPrefix(c.origin(), trust.RoleWorker+"/")
}

// workerOf returns the name of the host that sent r, and reports whether that host is a worker.
func workerOf(r *http.Request) (name string, ok bool) {
	c, _ := callerOf(r) // the route has refused an unknown caller
	return c.worker()
}

// workerAuthorizer authorizes the requests that workers send, and the requests at the local socket of a worker.
type workerAuthorizer struct {
	self *mesh.Self
	raft *mesh.LocalRaftServer
}

// admits reports whether the named worker may call a route.
func (a *workerAuthorizer) admits(pattern, name string, r *http.Request) bool {
	// These routes are safe for any worker, because their handlers serve only the caller's own affairs, such as a data
	// transfer that the leader has assigned to it.
	switch pattern {
	case "POST /v1/local/data/{id}/{what}", "POST /v1/local/mirrors/{app}/{id}", "POST /v1/try", "POST /v1/try/link", "POST /v1/duplicate":
		return true
	}
	if a.self.Worker() && name != a.self.Name { // a worker must not forward another worker's request, which would count as its own
		return false
	}
	switch pattern {
	case "GET /v1/slice", "POST /v1/report", "POST /v1/report/changes", "POST /v1/lease", "POST /v1/permit", "POST /v1/one-off-ends",
		"POST /v1/secret-values", "POST /v1/hosts/{host}/retire":
		return true // the handler serves only the host that the request is about
	case "GET /v1/hosts", "GET /v1/artifacts/earlier":
		return true // the handler filters the answer for a worker
	case "GET /v1/names":
		return true // a worker's copies need the names table to reach other apps
	case "GET /v1/operators/{id}":
		return true // a worker must verify the token of a user who runs "ganglion exec" on it
	case "GET /v1/status": // only for a single app; statusForWorker reduces the answer
		return r.URL.Query().Get("app") != "" && len(r.URL.Query()) == 1
	case "POST /v1/hosts/{host}/drain": // a worker may drain itself in order to leave the mesh
		return r.PathValue("host") == name
	case "GET /v1/artifacts/{digest}", "GET /v1/local/artifacts/{digest}":
		node := a.raft.Node()
		return node != nil && node.State().AssignmentsOf(name).NeedsPackage(r.PathValue("digest"))
	}
	return false
}

// checkWorker returns an error if the named worker may not call the route.
func (a *workerAuthorizer) checkWorker(pattern, name string, r *http.Request) error {
	if a.admits(pattern, name, r) {
		return nil
	}
	return api.Errorf(api.CodeDenied, "%s: host %s is a worker, and may only run its copies", describeRequest(r), name)
}

// checkSocketRequest rejects a command entered on a worker if serving it would involve other hosts. They would deny the
// worker's request anyway, but with a less helpful error.
func (a *workerAuthorizer) checkSocketRequest(pattern string) error {
	local := []string{
		"GET /v1/version", "GET /v1/hosts", "GET /v1/prometheus", "GET /v1/debug",
		"GET /v1/debug/{host}", "POST /v1/init", "POST /v1/join", "POST /v1/leave",
	}
	if !a.self.Worker() || strings.Contains(pattern, " /v1/local/") || slices.Contains(local, pattern) {
		return nil
	}
	return api.Errorf(api.CodeDenied, "host %s is a worker, and may only run its copies; run this command on a host that is no worker, or use ganglion login. "+
		"Here, status, logs, stop, start and restart work with --local", a.self.Name)
}

// visibleHosts returns the hosts that the caller of r may see. A worker sees only itself.
func visibleHosts(r *http.Request, hosts []api.Host) []api.Host {
	name, ok := workerOf(r)
	return slices.DeleteFunc(hosts, func(h api.Host) bool { return ok && h.Name != name })
}

// markedAsWorker marks an entry in the list of hosts as a worker.
func markedAsWorker(host api.Host) api.Host {
	host.Role, host.Worker, host.NeverVoter = trust.RoleWorker, true, true
	return host
}

// statusForWorker reduces an app's status to the locations of its data, which a worker needs to remove the app's
// leftover files.
func statusForWorker(st topology.AppStatus) topology.AppStatus {
	out := topology.AppStatus{App: st.App, Created: st.Created}
	for _, d := range st.Data {
		out.Data = append(out.Data, topology.CopyData{Copy: d.Copy, Host: d.Host, OlderHost: d.OlderHost, Number: d.Number})
	}
	return out
}

// memberMaySendEvent reports whether to trust an event received from a member. Workers are less trusted, so their events are
// accepted only if they are of a kind that the worker itself could have emitted, and not, for example, a leader's decision.
func memberMaySendEvent(m gossip.Member, e events.Event) bool {
	return !mesh.IsWorker(m) || eventlog.WorkerRecords(m.Name, e)
}

// dropCopiesNotPlacedOn filters a worker's status response down to the copies that really are assigned to it. Without a
// leader, "ganglion exec" and "ganglion cp" use these responses to locate a copy. A malicious worker could otherwise attract
// such sessions by claiming copies of other hosts.
func dropCopiesNotPlacedOn(current *state.State, host string, answer []topology.AppStatus) []topology.AppStatus {
	for i, st := range answer {
		answer[i].Copies = slices.DeleteFunc(st.Copies, func(c topology.CopyStatus) bool {
			var key topology.CopyKey
			return key.UnmarshalText([]byte(c.ID)) != nil || key.App != st.App || !state.MayRun(current, host, key)
		})
	}
	return slices.DeleteFunc(answer, func(st topology.AppStatus) bool { return len(st.Copies) == 0 })
}

// allOthersAreWorkers reports whether all hosts of the mesh except the named one are workers.
func allOthersAreWorkers(st *state.State, name string) bool {
	return !slices.ContainsFunc(st.Hosts(), func(h state.Host) bool { return h.Name != name && !h.Worker })
}
