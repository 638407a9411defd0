package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// agentsAPI serves the requests that agents send to each other.
type agentsAPI struct {
	self              *mesh.Self
	pool              *gossip.Pool
	connections       *mesh.HostConnections
	raft              *mesh.LocalRaftServer
	assignmentWatcher *mesh.AssignmentWatcher
	host              Host
	leader            Leader
	reports           HostReports
	grants            AgentRequestHandler
	data              *volumes.Manager
	mirrors           *mirrors.Manager
	access            *accessControl
	log               *slog.Logger

	neverVoter bool
	serve      func(host string) (state.HostAssignments, bool) // see Config.Serve

}

// postReport takes a host's report at the leader. Only the host itself may
// report for it.
func (aa *agentsAPI) postReport(r *http.Request, body []byte) (any, error) {
	var rep peerapi.Report
	if err := decodeFromAgent(body, &rep); err != nil {
		return nil, err
	}
	c, err := aa.access.requireHost(r, rep.Host, "report")
	if err != nil {
		return nil, err
	}
	if c.isHost(rep.Host) {
		rep.HostID = mesh.CertID(r.TLS.PeerCertificates[0])
	}

	if !aa.leader.Leading() {
		return aa.relayReport(r, rep)
	}
	return aa.grants.Report(rep), nil
}

// postReportChanges receives a host's report in the form of a diff. Only the leader accepts it. Other hosts reject it
// instead of relaying it, and the sender then sends a full report.
func (aa *agentsAPI) postReportChanges(r *http.Request, body []byte) (any, error) {
	var changes peerapi.ReportChanges
	if err := decodeFromAgent(body, &changes); err != nil {
		return nil, err
	}
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	if !c.isHost(changes.Host) {
		return nil, api.Errorf(api.CodeDenied, "report changes of host %s: only its own agent may", clip.Text(changes.Host))
	}
	if aa.leader.Leading() {
		if rep, ok := aa.reports.Complete(changes, mesh.CertID(r.TLS.PeerCertificates[0]), len(body)); ok {
			return aa.grants.Report(rep), nil
		}
	}
	return nil, api.Errorf(api.CodeRejected, "report changes to %s: it lacks report %d; send a complete one", aa.self.Name, changes.Base)
}

// relayReport forwards a report to the leader, for a host that cannot reach the leader directly. The leader does not see the
// original sender's certificate, so it trusts only voters to relay reports.
func (aa *agentsAPI) relayReport(r *http.Request, rep peerapi.Report) (any, error) {
	errNotLeader := api.Errorf(api.CodeNoLeader, "report to %s: it does not lead", aa.self.Name)
	node := aa.raft.Node()
	if node == nil || forwardingHops(r) > 0 {
		return nil, errNotLeader
	}
	st := node.Status()
	if !mesh.HasRecentLeaderContact(st) || st.LeaderAddr == "" || st.LeaderAddr == aa.self.Addr() {
		return nil, errNotLeader
	}

	body, err := json.Marshal(rep)
	if err != nil {
		return nil, err
	}
	req, err := newForwardedRequest(r, body, st.LeaderAddr, 1)
	if err != nil {
		return nil, err
	}
	resp, err := aa.connections.HTTP.RoundTrip(req)
	if err != nil {
		return nil, errNotLeader
	}
	defer resp.Body.Close()

	var ack peerapi.ReportAck
	if resp.StatusCode >= http.StatusMultipleChoices || json.NewDecoder(io.LimitReader(resp.Body, wire.MaxBody)).Decode(&ack) != nil {
		return nil, errNotLeader
	}
	return peerapi.ReportAck{Relayed: true, EveryMS: ack.EveryMS, GossipStep: ack.GossipStep, MeshTime: ack.MeshTime}, nil
}

// getAssignments is the blocking read of a host's assignments, served by any voter in contact
// with the leader.
func (aa *agentsAPI) getAssignments(r *http.Request, _ []byte) (any, error) {
	host := r.URL.Query().Get("host")
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	if !c.isHost(host) {
		return nil, api.Errorf(api.CodeDenied, "read assignments of host %s: only its own agent may", host)
	}

	if aa.serve != nil {
		if assigned, ok := aa.serve(host); ok {
			return assigned, nil
		}
	}
	if gone, ok := aa.access.removedHostAssignments(r); ok {
		return gone, nil
	}

	after, err := mesh.ParseAssignmentsVersion(r.URL.Query())
	if err != nil {
		return nil, err
	}
	if r.URL.Query().Get("confirm") == "true" {
		return aa.raft.LinearizableAssignments(r.Context(), host)
	}

	node := aa.raft.Node()
	if node == nil || !mesh.HasRecentLeaderContact(node.Status()) {
		return nil, api.Errorf(api.CodeNoLeader, "read assignments at %s: it is not in contact with the leader", aa.self.Name)
	}
	assigned, err := aa.assignmentWatcher.Await(r.Context(), node, mesh.AssignmentsRequest{
		Host: host, HostID: mesh.CertID(r.TLS.PeerCertificates[0]), After: after, Wait: mesh.ParseWait(r.URL.Query()),
	})

	// If the host already has these assignments and has sent the current Raft term, answer with JSON null, which it reads as
	// "nothing has changed".
	if err == nil && assigned.Index > 0 && after == (mesh.AssignmentsVersion{Era: assigned.Era, Index: assigned.Index}) &&
		r.URL.Query().Get("term") == strconv.FormatUint(assigned.Term, 10) {
		return (*state.HostAssignments)(nil), nil
	}
	return assigned, err
}

// postStartOrStopRaft starts or stops this host's Raft server at the leader's request.
func (aa *agentsAPI) postStartOrStopRaft(r *http.Request, body []byte) (any, error) {
	var req peerapi.VoterRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	if !c.isAgent() {
		return nil, api.Errorf(api.CodeDenied, "start or end a raft server: only the leader may")
	}

	if err := mesh.VerifyVoterRequest(aa.self.Identity, aa.raft.ServerID(), req); err != nil {
		return nil, err
	}
	if !req.Run {
		return nil, aa.raft.StopAndWipe(r.Context(), req.Term)
	}
	if aa.self.Worker() {
		return nil, api.Errorf(api.CodeRejected, "start raft server: host %s is a worker", aa.self.Name)
	}
	if aa.neverVoter {
		return nil, api.Errorf(api.CodeRejected, "start raft server: voter is set to never on host %s", aa.self.Name)
	}
	return nil, aa.raft.Open()
}

// postDuplicateName answers a host that cannot join gossip because its name is taken. The host that has the name answers
// with its identity; any other host forwards the request to that one.
func (aa *agentsAPI) postDuplicateName(r *http.Request, body []byte) (any, error) {
	var req peerapi.Duplicate
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	if !c.isAgent() && !c.isHost(req.Host) {
		return nil, api.Errorf(api.CodeDenied, "look for a duplicate of host %s: only agents may", clip.Text(req.Host))
	}

	if req.Host != aa.self.Name {
		return aa.relayDuplicateName(r, c, req)
	}
	if joined, err := aa.pool.JoinState(); !joined && err != nil || aa.host.GivesWay() {
		return nil, api.Errorf(api.CodeRejected, "look for a duplicate of host %s: this one is not in the mesh either", aa.self.Name)
	}
	if at, err := netip.ParseAddrPort(req.Addr); err == nil && req.ID == aa.self.ID() && req.Life != aa.self.Life {
		aa.host.NoteDuplicate(at.String(), req.Over)
	}
	return peerapi.Duplicate{Host: aa.self.Name, ID: aa.self.ID(), Life: aa.self.Life, Addr: aa.self.Addr()}, nil
}

func (aa *agentsAPI) relayDuplicateName(r *http.Request, c caller, req peerapi.Duplicate) (any, error) {
	h, known := gossip.Find(aa.pool.Members(), req.Host)
	if !c.isHost(req.Host) || !known || h.Status != gossip.StatusAlive || h.Tags[mesh.TagMesh] == "" {
		return nil, api.Errorf(api.CodeNotFound, "look for a duplicate of host %s: it is not alive", clip.Text(req.Host))
	}
	ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
	defer cancel()
	var a peerapi.Duplicate
	err := aa.connections.ClientForMember(h).Post(ctx, "/v1/duplicate", nil, req, &a)
	return a, err
}

// serveCopyData serves the data of a copy to the host that it moves to. Errors are plain text,
// which the other host shows in its report.
func (aa *agentsAPI) serveCopyData(w http.ResponseWriter, r *http.Request) {
	h, err := aa.copyDataHandler(r)
	if err != nil {
		aa.log.Debug("hand over data of a copy", "error", err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	h.ServeHTTP(w, r)
}

func (aa *agentsAPI) copyDataHandler(r *http.Request) (http.Handler, error) {
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "read data: %q is not the number of a transfer", r.PathValue("id"))
	}
	if c.local || !c.isHost(c.peer.Host) {
		return nil, api.Errorf(api.CodeDenied, "read data of transfer %d: only the agent of the host that the copy moves to may", id)
	}
	h, err := aa.data.OutgoingTransferHandler(r.Context(), c.peer.Host, id)
	if errors.Is(err, volumes.ErrNotOrdered) {
		return nil, api.Errorf(api.CodeDenied, "read data of transfer %d from host %s to host %s: %v", id, aa.self.Name, c.peer.Host, err)
	}
	return h, err
}

// serveMirror sends one update of a copy's data to the host that holds its mirror. Errors are plain text, as in
// serveCopyData.
func (aa *agentsAPI) serveMirror(w http.ResponseWriter, r *http.Request) {
	h, err := aa.mirrorHandler(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	h.ServeHTTP(w, r)
}

func (aa *agentsAPI) mirrorHandler(r *http.Request) (http.Handler, error) {
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	n, err := copyNumber(r)
	id, badID := strconv.ParseUint(r.PathValue("id"), 10, 64)
	if err != nil || n == nil || badID != nil || c.local || !c.isHost(c.peer.Host) {
		return nil, mirrors.ErrNotOrdered
	}
	return aa.mirrors.MirrorUpdateHandler(state.Holder{Host: c.peer.Host, ID: id}, workload.CopyID{App: r.PathValue("app"), N: *n})
}
