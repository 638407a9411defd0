package server

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// headerCursor is the response header with the cursor of an answer, which the next read passes as ?after=.
const headerCursor = wire.HeaderCursor

// maxStatusWait bounds how long a blocking status read is held.
const maxStatusWait = 25 * time.Second

// longPollResponse is an answer together with the cursor for the next blocking read.
type longPollResponse struct {
	value  any
	cursor string
}

// statusAPI answers with the status of apps, at the leader.
type statusAPI struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	raft        *mesh.LocalRaftServer
	leader      Leader
	reports     HostReports
	view        *leaderView
	live        *liveProgramsAPI
	vault       *secrets.Vault
}

// getStatus returns the status of all apps, or of the one named by the query parameter "app". Each response has a cursor.
// Passing it back as "after" makes the request a long poll, which waits up to maxStatusWait for a change.
func (s *statusAPI) getStatus(r *http.Request, _ []byte) (any, error) {
	q := r.URL.Query()
	if after := q.Get("after"); after != "" {
		s.awaitChange(r.Context(), after)
	}
	cursor := s.cursor()

	if app := q.Get("app"); app != "" {
		if err := checkCoveredByRights(r, "read the status of", app); err != nil && !s.isDeletedFromCallersProject(r, app) {
			return nil, err
		}
		st, err := s.appStatus(r, app)
		if _, ok := workerOf(r); ok {
			return statusForWorker(st), err
		}
		return longPollResponse{st, cursor}, err
	}

	all, err := s.statuses(r)
	hidden := func(st topology.AppStatus) bool {
		return !rightsOf(r).Covers(st.App) && !s.isDeletedFromCallersProject(r, st.App)
	}
	return longPollResponse{slices.DeleteFunc(slices.Clone(all), hidden), cursor}, err
}

// isDeletedFromCallersProject reports whether an app has been deleted from the project that the caller's token is for. The
// declaration is gone, so it goes by the app's name prefix. The caller may still read such an app's status, to see when its
// copies have stopped.
func (s *statusAPI) isDeletedFromCallersProject(r *http.Request, app string) bool {
	set, node := rightsOf(r).Set, s.raft.Node()
	if set == "" || node == nil || !hasProjectPrefix(set, app) {
		return false
	}
	_, exists := node.State().App(app)
	return !exists
}

// cursor returns a value that changes whenever this leader's state or the hosts' reports change.
func (s *statusAPI) cursor() string {
	var index uint64
	if n := s.raft.Node(); n != nil {
		index = n.State().Revision()
	}
	return fmt.Sprintf("%s-%d-%d", s.self.Life, index, s.reports.Version())
}

// awaitChange blocks until the status may have changed since the response that had the given cursor, but at most
// maxStatusWait.
func (s *statusAPI) awaitChange(ctx context.Context, lastCursor string) {
	ctx, cancel := context.WithTimeout(ctx, maxStatusWait)
	defer cancel()
	for ctx.Err() == nil {
		changed := s.reports.News()
		node := s.raft.Node()
		if node == nil {
			return
		}
		moved, revision := node.Leadership(), node.State().Revision()
		if !node.Status().Leader || s.cursor() != lastCursor {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-node.Changed(revision):
		case <-moved:
			return
		}
	}
}

// statuses returns the status of every app from a linearizable read.
func (s *statusAPI) statuses(r *http.Request) ([]topology.AppStatus, error) {
	state, err := s.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	return s.listStatuses(r, state), nil
}

func (s *statusAPI) listStatuses(r *http.Request, state *state.State) []topology.AppStatus {
	obs := s.leader.Observations(state)
	all := planner.Status(state, obs)
	appStatuses(all).addIngressReports(state, obs, s.reports)
	appStatuses(all).addHostsThatCannotReachApp(state, s.reports)
	for i := range all {
		s.addHostAddrsAndNotes(all[i].Copies)
		s.addAppCertificateExpiry(r.Context(), state, all[i])
		setRoleVacantSince(all[i], obs, s.reports)
		all[i].Live = s.live.liveStatusOfApp(r, state, all[i].App)
		all[i].Undeclared = s.view.dataOutsideVolumes(state, all[i].App)
		all[i].Notes = append(all[i].Notes, connectivityWarnings(state, all[i], s.reports, len(obs.Hosts) == 1)...)
	}
	return append(all, s.deletedAppStatuses(state, obs)...)
}

// appStatus returns the status of one app, or an error if the app is unknown.
func (s *statusAPI) appStatus(r *http.Request, app string) (topology.AppStatus, error) {
	all, err := s.statuses(r)
	if err != nil {
		return topology.AppStatus{}, err
	}
	for _, st := range all {
		if st.App == app {
			return st, nil
		}
	}
	return topology.AppStatus{}, api.Errorf(api.CodeNotFound, "find app %q: no such app in mesh %s (ganglion status)", app, s.self.MeshName())
}

// deletedAppStatuses lists the deleted apps of which hosts still report copies. Such an app stays visible until its
// copies are gone.
func (s *statusAPI) deletedAppStatuses(state *state.State, obs state.Observations) []topology.AppStatus {
	byApp := map[string]*topology.AppStatus{}
	var order []string
	for _, h := range state.Hosts() {
		if ho := obs.Hosts[h.Name]; !ho.Alive && !mesh.IsReportRecent(ho.ReportAge) {
			continue // a lost host's last report must not keep an app listed
		}
		for key, c := range obs.Hosts[h.Name].Copies {
			if _, ok := state.App(key.App); ok {
				continue
			}
			st := byApp[key.App]
			if st == nil {
				st = &topology.AppStatus{App: key.App, Kind: "replicated", Version: c.Version, State: topology.AppPending}
				byApp[key.App] = st
				order = append(order, key.App)
			}
			st.Copies = append(st.Copies, topology.CopyStatus{
				ID: key.String(), Host: h.Name, Version: c.Version, State: c.State, Pid: c.Pid, Why: "deleted; it is being stopped",
			})
		}
	}

	out := make([]topology.AppStatus, 0, len(order))
	for _, app := range slices.Sorted(slices.Values(order)) {
		out = append(out, *byApp[app])
	}
	return out
}

// addHostAddrsAndNotes fills in the address and the notes of each copy's host.
func (s *statusAPI) addHostAddrsAndNotes(copies []topology.CopyStatus) {
	now := time.Now()
	for i, c := range copies {
		if r, ok := s.reports.Of(c.Host, now).LastKnown(); ok {
			planner.SetHostAddr(&copies[i], r.Addr)
			copies[i].HostNote = mesh.JoinWarnings(r.Notes)
		}
	}
}

// getEndpoints lists where the ready copies of an app are reached. With ?try=true it also
// tries their ports from other hosts.
func (s *statusAPI) getEndpoints(r *http.Request, _ []byte) (any, error) {
	st, err := s.appStatus(r, r.PathValue("app"))
	if err != nil {
		return nil, err
	}
	for key := range s.reports.Withdrawn() {
		st.Copies = slices.DeleteFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == key.String() })
	}

	out := []api.Endpoint{}
	for _, c := range st.Copies {
		e := endpointOf(c, st.Service)
		if c.Ready && c.Role != topology.RoleStandby && (len(e.Ports) > 0 || len(c.Ports) == 0) {
			out = append(out, e)
		}
	}
	if r.URL.Query().Get("try") == "true" {
		addEndpointReachability(r.Context(), s.pool, s.connections, st.App, out)
	}
	return out, nil
}

func endpointOf(c topology.CopyStatus, service *topology.ServiceStatus) api.Endpoint {
	e := api.Endpoint{Copy: c.ID, Host: c.Host, Addr: c.Addr, Ports: servedPorts(c, service)}
	for name := range e.Ports {
		if at := service.PublishedAt(c, name); at.IsValid() {
			if e.Published == nil {
				e.Published = map[string]string{}
			}
			e.Published[name] = at.String()
		}
	}
	return e
}
