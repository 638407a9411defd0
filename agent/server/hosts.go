package server

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

// The roles of a host as `hosts` shows them.
const (
	roleLeader = "leader"
	roleVoter  = "voter"
	roleAgent  = "agent"
)

// hostsAPI lists, drains and removes hosts, at the leader.
type hostsAPI struct {
	self    *mesh.Self
	pool    *gossip.Pool
	raft    *mesh.RaftSlot
	leader  Leader
	reports HostReports
	view    *leaderView
}

// getHosts lists all hosts of the roster, and those that gossip knows besides.
func (s *hostsAPI) getHosts(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	return s.list(r, state), nil
}

func (s *hostsAPI) list(r *http.Request, state *topology.State) []api.Host {
	now := time.Now()
	roles := map[string]string{}
	for _, p := range s.view.quorum() {
		switch {
		case p.Leader:
			roles[p.Name] = roleLeader
		case p.Voter:
			roles[p.Name] = roleVoter
		}
	}
	all := s.pool.Members()
	members, obs, closed := mesh.ByName(all), s.leader.Observations(state), s.leader.ClosedPorts(all, now)
	maintenance := planner.DescribeMaintenance(state, obs)
	waits := planner.RollSettings(state, obs, s.leader.Voters).Waits
	cordonsIgnored := planner.CordonsIgnored(state, obs)
	out, ingress := []api.Host{}, topology.IngressHosts(state)
	for _, h := range state.Hosts() {
		line := s.hostLine(state, h, mesh.MemberOf(members, h), obs.Hosts[h.Name], roles[h.Name], now)
		if line.Status != statusJoining {
			line.Notes = append(mesh.NotesOf(health.HostNetwork, closed[h.Name]...), line.Notes...)
		}
		if line.Cordon != nil {
			line.Cordon.Ignored = cordonsIgnored
		}
		line.Notes, line.Note = mesh.ShowNotes(line.Notes)
		line.Reflexes = visibleReflexTroubles(r, line.Reflexes)
		line.Settings = settingsOf(h, obs.Hosts[h.Name], waits[h.Name], topology.SettingsTurn(state))
		if waits[h.Name] != "" && rightsOf(r).Scoped() {
			line.Settings.Waits = "it is not its turn, or its agent restarts" // the reason may name other apps
		}
		if _, is := slices.BinarySearch(ingress, h.Name); is {
			line.Ingress = s.ingressAt(h.Name, line.Status == statusJoining, now)
		}
		if maintenance.Open() && maintenance.Host == h.Name {
			if line.Maintenance = &maintenance; rightsOf(r).Scoped() {
				maintenance.Why = "" // it may name other apps
			}
		}
		if r.URL.Query().Get("data") == "true" {
			line.Data = visibleData(r, s.view.dataOn(state, h, now))
		}
		out = append(out, line)
	}
	return ownHost(r, out)
}

// ingressAt returns the state of the ingress on a host that is to run it.
func (s *hostsAPI) ingressAt(host string, joining bool, now time.Time) *api.IngressReport {
	r, current := s.reports.Of(host, now).Current()
	switch {
	case joining:
		return &api.IngressReport{Why: api.IngressStarts}
	case !current:
		return &api.IngressReport{Why: "the host does not report to the leader"}
	case r.Ingress == nil:
		return &api.IngressReport{Why: "the host runs no ingress: if that lasts, upgrade its agent"}
	}
	return &api.IngressReport{Ready: r.Ingress.Ready, Why: mesh.JoinNotes([]string{r.Ingress.Why}), Public: r.Ingress.Public.WithZone("")}
}

// The values of api.Host.Status besides those of gossip.
const (
	statusSuspect = "suspect" // gossip calls the host alive, and it does not report to the leader
	statusJoining = "joining" // see topology.HostObs.Joining
)

func hostStatus(m gossip.Member, o topology.HostObs) string {
	switch {
	case o.Joining:
		return statusJoining
	case m.Name == "":
		return string(gossip.StatusFailed)
	case m.Status == gossip.StatusAlive && mesh.Suspect(o):
		return statusSuspect
	}
	return string(m.Status)
}

// copiesOn counts the copies placed on a host, except finished runs of jobs.
func copiesOn(state *topology.State, host string) (n int) {
	for _, p := range state.PlacementsOn(host) {
		if !state.Spent(p) {
			n++
		}
	}
	return n
}

func (s *hostsAPI) hostLine(state *topology.State, h topology.Host, m gossip.Member, o topology.HostObs, role string, now time.Time) api.Host {
	line := api.Host{
		Name: h.Name, Addr: m.Addr, Status: hostStatus(m, o), Drain: h.Drain, Role: role, Version: m.Tags[mesh.TagVersion],
		Labels: map[string]string{}, Copies: copiesOn(state, h.Name), Vitals: mesh.VitalsOf(s.pool, h.Name), MeshAddr: m.Tags[mesh.TagMesh],
	}
	if role == "" {
		line.Role = roleAgent
	}
	note := func(kind health.Kind, text string) { line.Notes = append(line.Notes, api.Note{Kind: kind, Text: text}) }

	// What was wrong at the last report stays wrong until another says otherwise.
	last := s.reports.Of(h.Name, now)
	r, ok := last.LastKnown()
	_, line.Reporting = last.Current()
	line.Starting, line.Disk, line.Vitals = r.Starting, o.Disk, mesh.FresherVitals(line.Vitals, r.Vitals, last.Age)
	line.DiskFull = durable.LacksSpace(o.Disk)
	if o.Cordon != "" {
		line.Cordon = &api.Cordon{Cause: o.Cordon, Why: mesh.JoinNotes([]string{r.Cordon.Why})}
	}
	line.NeverVoter, line.Reflexes = r.Voter == "never", api.BoundReflexTroubles(r.Reflexes)
	line.Addresses = addressesAt(h.Name, state.HeldAddresses(), r, line.Reporting)
	switch {
	case ok && r.HostID != h.ID:
		note(health.HostIdentity, "another host reports under this name")
	case o.Labels != nil:
		line.Labels = o.Labels
	}
	if h.Worker {
		if line = asWorker(line); o.Labels != nil {
			line.Labels = o.Labels
		}
	}
	if h.Removing {
		note(health.HostLeaving, "is being removed: ganglion remove "+h.Name+" goes on, ganglion undrain takes it back")
	}
	if m.Status == gossip.StatusAlive && !o.Joining && !line.Reporting {
		note(health.HostSilent, "gossips, but does not report to the leader")
	}
	if m.Status == gossip.StatusFailed && line.Reporting {
		note(health.HostNetwork, fmt.Sprintf("reports to the leader, but gossip does not reach it: check port %d (TCP and UDP)", m.Port))
	}
	if line.Notes = append(line.Notes, r.KindedNotes...); len(r.KindedNotes) == 0 { // an earlier release
		line.Notes = append(line.Notes, mesh.NotesOf(health.HostFault, r.Notes...)...)
	}
	return line
}

// postDrain starts or ends the drain of a host.
func (s *hostsAPI) postDrain(r *http.Request, body []byte) (any, error) {
	var req api.DrainRequest
	if len(body) > 0 {
		if err := Decode(body, &req); err != nil {
			return nil, err
		}
	}
	set := topology.SetDrain{Host: r.PathValue("host"), Drain: topology.DrainDraining, MayStop: req.Stop}
	if r.URL.Path == "/v1/hosts/"+set.Host+"/undrain" {
		set.Drain, set.MayStop = topology.DrainNone, false
	} else if req.MoveData {
		if err := s.moveData(r, set.Host); err != nil {
			return nil, err
		}
	}
	return s.drain(r, set)
}

func (s *hostsAPI) drain(r *http.Request, set topology.SetDrain) (any, error) {
	res, err := commit(r, s.raft, topology.Command{SetDrain: &set})
	return api.ApplyResponse{Revision: res.Revision}, err
}

// moveData starts moving the data off a host before its drain.
func (s *hostsAPI) moveData(r *http.Request, host string) error {
	state, obs, err := s.view.instant(r.Context())
	if err != nil {
		return err
	}
	moves, stay := planner.Evacuation(state, obs, host)
	if len(stay) > 0 {
		return api.Errorf(api.CodeRejected, "move the data off host %s: no other host takes %s; nothing was changed", host, reasons(stay))
	}
	return s.beginMoves(r, moves)
}

func reasons(stay []topology.Unplaced) string {
	var why []string
	for _, u := range stay {
		why = append(why, fmt.Sprintf("%s: %s", u.Copy, u.Reason))
	}
	return strings.Join(why, "; ")
}

func (s *hostsAPI) beginMoves(r *http.Request, moves []topology.MoveCopy) error {
	request := r.Header.Get(api.HeaderRequest)
	defer r.Header.Set(api.HeaderRequest, request)
	for _, m := range moves {
		r.Header.Del(api.HeaderRequest) // the key belongs to the drain; a move in progress is not restarted anyway
		if _, err := commit(r, s.raft, topology.Command{MoveCopy: &m}); err != nil {
			return err
		}
	}
	return nil
}

// addressesAt lists the claimed addresses of a host. A fresh report overrules the lease: the
// host may have failed to add the address, or be giving it back.
func addressesAt(host string, held []topology.HeldAddress, r api.Report, fresh bool) (out []api.HostAddress) {
	for _, a := range held {
		if a.Host == host && (!fresh || slices.Contains(r.Wants, a.Address)) {
			out = append(out, api.HostAddress{Address: a.Address, Token: a.Token})
		}
	}
	return out
}
