package control

import (
	"context"
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// RelayError is the answer of a voter that does not lead to a report that it should pass on to the leader. The leader does not
// see the original sender's certificate, so it trusts only voters to relay reports.
type RelayError struct {
	Report  peerapi.Report
	To      string // the address of the leader
	Refusal error  // the answer to the host if the relay fails
}

// Error returns the text of the refusal.
func (e *RelayError) Error() string { return e.Refusal.Error() }

// report takes a host's report at the leader. Only the host itself may
// report for it.
func (ctl *Control) report(_ context.Context, tx *transaction, rep peerapi.Report) (peerapi.ReportAck, error) {
	if err := ctl.guard.RequireHost(tx.caller, rep.Host, "report"); err != nil {
		return peerapi.ReportAck{}, err
	}
	if tx.caller.IsHost(rep.Host) {
		rep.HostID = tx.caller.HostID
	}

	if ctl.leader.Leading() {
		return ctl.cfg.Grants.Report(rep), nil
	}

	refusal := api.Errorf(api.CodeNoLeader, "report to %s: it does not lead", ctl.self.Name)
	if node := ctl.raft.Node(); node != nil && tx.caller.Hops == 0 {
		if st := node.Status(); mesh.HasRecentLeaderContact(st) && st.LeaderAddr != "" && st.LeaderAddr != ctl.self.Addr() {
			return peerapi.ReportAck{}, &RelayError{Report: rep, To: st.LeaderAddr, Refusal: refusal}
		}
	}
	return peerapi.ReportAck{}, refusal
}

// ReportDiff is a host's report in the form of a diff.
type ReportDiff struct {
	peerapi.ReportChanges
	Size int // the encoded length in bytes
}

// reportChanges receives a host's report in the form of a diff. Only the leader accepts it. Other hosts reject it
// instead of relaying it, and the sender then sends a full report.
func (ctl *Control) reportChanges(_ context.Context, tx *transaction, changes ReportDiff) (peerapi.ReportAck, error) {
	if !tx.caller.IsHost(changes.Host) {
		return peerapi.ReportAck{}, api.Errorf(api.CodeDenied, "report changes of host %s: only its own agent may", clip.Text(changes.Host))
	}
	if ctl.leader.Leading() {
		if rep, ok := ctl.reports.Complete(changes.ReportChanges, tx.caller.HostID, changes.Size); ok {
			return ctl.cfg.Grants.Report(rep), nil
		}
	}
	return peerapi.ReportAck{}, api.Errorf(api.CodeRejected, "report changes to %s: it lacks report %d; send a complete one", ctl.self.Name, changes.Base)
}

// AssignmentsQuery asks for the assignments of a host once they are newer than those that it has.
type AssignmentsQuery struct {
	Host    string
	After   mesh.AssignmentsVersion
	Term    *uint64 // the Raft term that the host knows, if it has sent one
	Wait    time.Duration
	Confirm bool // answer at once, from a linearizable read
}

// getAssignments is the blocking read of a host's assignments, served by any voter in contact
// with the leader.
func (ctl *Control) getAssignments(ctx context.Context, tx *transaction, q AssignmentsQuery) (*state.HostAssignments, error) {
	host := q.Host
	if !tx.caller.IsHost(host) {
		return nil, api.Errorf(api.CodeDenied, "read assignments of host %s: only its own agent may", host)
	}

	if ctl.cfg.Serve != nil {
		if assigned, ok := ctl.cfg.Serve(host); ok {
			return &assigned, nil
		}
	}
	if gone, ok := ctl.guard.RemovedHostAssignments(tx.caller, host); ok {
		return &gone, nil
	}

	if q.Confirm {
		assigned, err := ctl.raft.LinearizableAssignments(ctx, host)
		return new(assigned.HideNewerRules()), err
	}

	node := ctl.raft.Node()
	if node == nil || !mesh.HasRecentLeaderContact(node.Status()) {
		return nil, api.Errorf(api.CodeNoLeader, "read assignments at %s: it is not in contact with the leader", ctl.self.Name)
	}
	assigned, err := ctl.cfg.Waits.Await(ctx, node, mesh.AssignmentsRequest{
		Host: host, HostID: tx.caller.HostID, After: q.After, Wait: q.Wait,
	})

	// If the host already has these assignments and has sent the current Raft term, answer nil, which it reads as
	// "nothing has changed".
	if err == nil && assigned.Index > 0 && q.After == (mesh.AssignmentsVersion{Era: assigned.Era, Index: assigned.Index}) &&
		q.Term != nil && *q.Term == assigned.Term {
		return nil, nil
	}
	return new(assigned.HideNewerRules()), err
}

// startOrStopRaft starts or stops this host's Raft server at the leader's request.
func (ctl *Control) startOrStopRaft(ctx context.Context, _ *transaction, req peerapi.VoterRequest) (None, error) {
	if err := mesh.VerifyVoterRequest(ctl.self.Identity, ctl.raft.ServerID(), req); err != nil {
		return None{}, err
	}
	if !req.Run {
		return None{}, ctl.raft.StopAndWipe(ctx, req.Term)
	}
	if ctl.self.Worker() {
		return None{}, api.Errorf(api.CodeRejected, "start raft server: host %s is a worker", ctl.self.Name)
	}
	if ctl.cfg.NeverVoter {
		return None{}, api.Errorf(api.CodeRejected, "start raft server: voter is set to never on host %s", ctl.self.Name)
	}
	return None{}, ctl.raft.Open()
}

// findDuplicate answers a host that cannot join gossip because its name is taken. The host that has the name answers
// with its identity; any other host forwards the request to that one.
func (ctl *Control) findDuplicate(ctx context.Context, tx *transaction, req peerapi.Duplicate) (peerapi.Duplicate, error) {
	if !tx.caller.IsAgent() && !tx.caller.IsHost(req.Host) {
		return peerapi.Duplicate{}, api.Errorf(api.CodeDenied, "look for a duplicate of host %s: only agents may", clip.Text(req.Host))
	}

	if req.Host != ctl.self.Name {
		return ctl.relayDuplicateName(ctx, tx.caller, req)
	}
	if joined, err := ctl.pool.JoinState(); !joined && err != nil || ctl.cfg.Host.GivesWay() {
		return peerapi.Duplicate{}, api.Errorf(api.CodeRejected, "look for a duplicate of host %s: this one is not in the mesh either", ctl.self.Name)
	}
	if at, err := netip.ParseAddrPort(req.Addr); err == nil && req.ID == ctl.self.ID() && req.Life != ctl.self.Life {
		ctl.cfg.Host.NoteDuplicate(at.String(), req.Over)
	}
	return peerapi.Duplicate{Host: ctl.self.Name, ID: ctl.self.ID(), Life: ctl.self.Life, Addr: ctl.self.Addr()}, nil
}

func (ctl *Control) relayDuplicateName(ctx context.Context, caller rights.Caller, req peerapi.Duplicate) (peerapi.Duplicate, error) {
	h, known := gossip.Find(ctl.pool.Members(), req.Host)
	if !caller.IsHost(req.Host) || !known || h.Status != gossip.StatusAlive || h.Tags[mesh.TagMesh] == "" {
		return peerapi.Duplicate{}, api.Errorf(api.CodeNotFound, "look for a duplicate of host %s: it is not alive", clip.Text(req.Host))
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var a peerapi.Duplicate
	err := ctl.connections.ClientForMember(h).Post(ctx, "/v1/duplicate", nil, req, &a)
	return a, err
}

// renewLeases renews leases for a host. Any agent may forward the request: a forged one can
// only keep a lease from expiring.
func (ctl *Control) renewLeases(ctx context.Context, tx *transaction, req peerapi.LeaseRequest) (peerapi.LeaseResponse, error) {
	id := ""
	switch {
	case tx.caller.IsHost(req.Host):
		id = tx.caller.HostID
	case tx.caller.ForwardsFor(req.Host):
	default:
		return peerapi.LeaseResponse{}, api.Errorf(api.CodeDenied, "renew leases of host %s: only its own agent may", clip.Text(req.Host))
	}
	good, err := ctl.cfg.Grants.RenewLeases(ctx, req, id)
	if err != nil {
		return peerapi.LeaseResponse{}, err
	}
	return peerapi.LeaseResponse{Leases: good}, nil
}

// permitAction answers a host that asks the leader's permission for an automatic action with mesh-wide effects, such as
// draining itself. The request must come from that host, directly or through a voter.
func (ctl *Control) permitAction(ctx context.Context, tx *transaction, req peerapi.PermitRequest) (peerapi.Permit, error) {
	if err := ctl.guard.RequireHost(tx.caller, req.Action.Host, "request a permit"); err != nil {
		return peerapi.Permit{}, err
	}
	// The field Why appears in events as the author of the change. Workers are not trusted, so the leader writes it for them.
	if _, ok := tx.caller.Worker(); ok && req.Action.Op != peerapi.ActNote {
		if req.Action.Rule == "" {
			return peerapi.Permit{}, api.Errorf(api.CodeInvalid, "request a permit: want the reflex that asks for it")
		}
		req.Action.Why = "reflex " + req.Action.Rule
	}
	if req.Key == "" || len(req.Key) > peerapi.MaxPermitKey {
		return peerapi.Permit{}, api.Errorf(api.CodeInvalid, "request a permit: want a key of 1 to %d bytes", peerapi.MaxPermitKey)
	}
	return ctl.cfg.Grants.Permit(ctx, req)
}
