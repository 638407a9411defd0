package control

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// maxStatusWait bounds how long a blocking status read is held.
const maxStatusWait = 25 * time.Second

// StatusQuery asks for the status of apps.
type StatusQuery struct {
	App   string // only this app; the answer then has exactly one status
	After string // the cursor of an earlier answer; the read then waits up to maxStatusWait for a change
	Lost  bool   // also list each deleted app whose copies may still run on lost hosts
}

func (q StatusQuery) target() string { return q.App }

// Status is the answer to a StatusQuery.
type Status struct {
	Apps   []topology.AppStatus
	Cursor string // empty without a leader, and for a worker
}

// getStatus returns the status of all apps, or of one.
func (ctl *Control) getStatus(ctx context.Context, tx *transaction, q StatusQuery) (Status, error) {
	if q.After != "" {
		ctl.awaitStatusChange(ctx, q.After)
	}
	cursor := ctl.statusCursor()

	if app := q.App; app != "" {
		if err := tx.caller.CheckCovers("read the status of", app); err != nil && !ctl.isDeletedFromCallersProject(tx.caller, app) {
			return Status{}, err
		}
		st, err := ctl.appStatus(ctx, tx, q)
		if _, ok := tx.caller.Worker(); ok {
			st, cursor = rights.StatusForWorker(st), ""
		}
		return Status{Apps: []topology.AppStatus{st}, Cursor: cursor}, err
	}

	all, err := ctl.statuses(ctx, tx, q)
	hidden := func(st topology.AppStatus) bool {
		return !tx.caller.Rights().Covers(st.App) && !ctl.isDeletedFromCallersProject(tx.caller, st.App)
	}
	return Status{Apps: slices.DeleteFunc(slices.Clone(all), hidden), Cursor: cursor}, err
}

// isDeletedFromCallersProject reports whether an app has been deleted from a project that the caller's token is for. The
// declaration is gone, so it goes by the app's name prefix. The caller may still read such an app's status, to see when its
// copies have stopped.
func (ctl *Control) isDeletedFromCallersProject(caller rights.Caller, app string) bool {
	node := ctl.raft.Node()
	if node == nil {
		return false
	}
	st := node.State()
	_, exists := st.App(app)
	return !exists && rights.NamesOf(caller.Operator, st).ProjectOf(app) != ""
}

// statusCursor returns a value that changes whenever this leader's state or the hosts' reports change.
func (ctl *Control) statusCursor() string {
	var index uint64
	if n := ctl.raft.Node(); n != nil {
		index = n.State().Revision()
	}
	return fmt.Sprintf("%s-%d-%d", ctl.self.Life, index, ctl.reports.Version())
}

// awaitStatusChange blocks until the status may have changed since the response that had the given cursor, but at most
// maxStatusWait.
func (ctl *Control) awaitStatusChange(ctx context.Context, lastCursor string) {
	ctx, cancel := context.WithTimeout(ctx, maxStatusWait)
	defer cancel()
	for ctx.Err() == nil {
		changed := ctl.reports.News()
		node := ctl.raft.Node()
		if node == nil {
			return
		}
		moved, revision := node.Leadership(), node.State().Revision()
		if !node.Status().Leader || ctl.statusCursor() != lastCursor {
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

// statuses returns the status of apps from a linearizable read. If the query names an app, the others may be missing.
func (ctl *Control) statuses(ctx context.Context, tx *transaction, q StatusQuery) ([]topology.AppStatus, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}
	list, obs := ctl.planStatuses(state, q.App)
	list = ctl.completeStatuses(ctx, tx.caller, state, obs, list)
	if q.Lost {
		list = withDeletedAppsOnLostHosts(list, state, obs)
	}
	return list, nil
}

// planStatuses returns the planner's status of an app, or of all apps for "", and the observations behind it.
func (ctl *Control) planStatuses(state *state.State, app string) ([]topology.AppStatus, state.Observations) {
	if app != "" {
		related := planner.FindRelatedApps(state, app)
		obs := ctl.leader.ObservationsOfApps(state, related.Has)
		if list, ok := related.Status(obs); ok {
			return list, obs
		}
	}
	obs := ctl.leader.Observations(state)
	return slices.DeleteFunc(planner.Status(state, obs), func(st topology.AppStatus) bool { return app != "" && st.App != app }), obs
}

func (ctl *Control) describeApps(ctx context.Context, caller rights.Caller, state *state.State) []topology.AppStatus {
	all, obs := ctl.planStatuses(state, "")
	return ctl.completeStatuses(ctx, caller, state, obs, all)
}

// completeStatuses adds what the planner does not know to its statuses, and appends those of deleted apps.
func (ctl *Control) completeStatuses(
	ctx context.Context, caller rights.Caller, state *state.State, obs state.Observations, all []topology.AppStatus,
) []topology.AppStatus {
	appStatuses(all).addIngressReports(state, obs, ctl.reports)
	appStatuses(all).addHostsThatCannotReachApp(state, ctl.reports)
	for i := range all {
		ctl.addHostAddrsAndNotes(all[i].Copies)
		ctl.addAppCertificateExpiry(ctx, state, all[i])
		setRoleVacantSince(all[i], obs, ctl.reports)
		all[i].Live = ctl.liveStatusOfApp(caller, state, all[i].App)
		all[i].Undeclared = ctl.dataOutsideVolumes(state, all[i].App)
		all[i].Notes = append(all[i].Notes, connectivityWarnings(state, all[i], ctl.reports, len(obs.Hosts) == 1)...)
	}
	return append(all, ctl.deletedAppStatuses(state, obs)...)
}

// appStatus returns the status of one app, or an error if the app is unknown.
func (ctl *Control) appStatus(ctx context.Context, tx *transaction, q StatusQuery) (topology.AppStatus, error) {
	all, err := ctl.statuses(ctx, tx, q)
	if err != nil {
		return topology.AppStatus{}, err
	}
	for _, st := range all {
		if st.App == q.App {
			return st, nil
		}
	}
	return topology.AppStatus{}, api.Errorf(api.CodeNotFound, "find app %q: no such app in mesh %s (ganglion status)", q.App, ctl.self.MeshName())
}

// deletedAppStatuses lists the deleted apps of which hosts still report copies. Such an app stays visible until its
// copies are gone.
func (ctl *Control) deletedAppStatuses(state *state.State, obs state.Observations) []topology.AppStatus {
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

// withDeletedAppsOnLostHosts adds to a list the copies of deleted apps that lost hosts may still run, as AppStatus.Orphans.
// It includes those of a live host that has not reported, as after a change of the leader.
func withDeletedAppsOnLostHosts(all []topology.AppStatus, s *state.State, obs state.Observations) []topology.AppStatus {
	add := func(key topology.CopyKey, host string, stop topology.StopState) {
		last, reported := obs.Hosts[host].Copies[key]
		if _, declared := s.App(key.App); declared || obs.Hosts[host].HasRecentReport() || reported && last.IsStopped() {
			return
		}
		i := slices.IndexFunc(all, func(st topology.AppStatus) bool { return st.App == key.App })
		if i < 0 {
			i, all = len(all), append(all, topology.AppStatus{App: key.App, Kind: "replicated", State: topology.AppPending, Copies: []topology.CopyStatus{}})
		}
		all[i].Orphans = append(all[i].Orphans, topology.CopyStatus{ID: key.String(), Host: host, State: topology.CopyLost, Ports: map[string]int{}, Stop: stop})
	}

	for orphan := range s.EachOrphan() {
		stop := topology.StopUnconfirmed
		if obs.Hosts[orphan.Host].Alive {
			stop = topology.StopUnderWay
		}
		add(orphan.Key(), orphan.Host, stop)
	}
	// A singleton leaves no orphan. It ends with its lease, whether or not its host answers.
	for _, lease := range s.Leases() {
		if !lease.Over && !state.IsAddress(lease.App) {
			add(topology.CopyKey{App: lease.App}, lease.Host, topology.StopUnderWay)
		}
	}
	return all
}

// addHostAddrsAndNotes fills in the address and the notes of each copy's host.
func (ctl *Control) addHostAddrsAndNotes(copies []topology.CopyStatus) {
	now := time.Now()
	for i, c := range copies {
		if r, ok := ctl.reports.Of(c.Host, now).LastKnown(); ok {
			planner.SetHostAddr(&copies[i], r.Addr)
			copies[i].HostNote = mesh.JoinWarnings(r.Notes)
		}
	}
}

// EndpointsQuery asks where the ready copies of an app are reached.
type EndpointsQuery struct {
	App string
	Try bool // also try their ports from other hosts
}

func (q EndpointsQuery) target() string { return q.App }

// listEndpoints lists where the ready copies of an app are reached.
func (ctl *Control) listEndpoints(ctx context.Context, tx *transaction, q EndpointsQuery) ([]api.Endpoint, error) {
	st, err := ctl.appStatus(ctx, tx, StatusQuery{App: q.App})
	if err != nil {
		return nil, err
	}
	for key := range ctl.reports.Withdrawn() {
		st.Copies = slices.DeleteFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == key.String() })
	}

	out := []api.Endpoint{}
	for _, c := range st.Copies {
		e := endpointOf(c, st.Service)
		if c.Ready && c.Role != topology.RoleStandby && (len(e.Ports) > 0 || len(c.Ports) == 0) {
			out = append(out, e)
		}
	}
	if q.Try {
		addEndpointReachability(ctx, ctl.pool, ctl.connections, st.App, out)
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
