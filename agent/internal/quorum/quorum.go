// Package quorum recovers a mesh that has permanently lost most of its voters. It surveys all hosts, and the host with
// the most complete Raft log continues as the only voter. state.State.RebuildAfterQuorumLoss merges the survey into the state. See
// docs/internals/decisions/0011-recovery-of-a-quorum.md.
package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
)

// Config configures a Recoverer. Every field is required.
type Config struct {
	Mesh   mesh.Membership
	Vault  *secrets.Vault
	Timers state.Timers
	Local  func() state.Survivor // returns the copies and data of this host
	Logger *slog.Logger
}

// Recoverer carries out quorum recoveries on this host, and answers the surveys of other hosts. It is safe for concurrent use.
type Recoverer struct {
	cfg  Config
	turn chan struct{} // capacity 1; a lock that lets one recovery request run at a time
}

// New returns a Recoverer. It starts no goroutine.
func New(cfg Config) *Recoverer { return &Recoverer{cfg: cfg, turn: make(chan struct{}, 1)} }

// NewerLogElsewhereError says that another host has the most complete Raft log, and must serve the request.
type NewerLogElsewhereError struct{ Host, Addr string }

func (e *NewerLogElsewhereError) Error() string {
	return "recover: host " + e.Host + " has a better log; try again"
}

func refusalf(format string, args ...any) error {
	return api.Errorf(api.CodeRejected, "recover: %s; nothing was changed", fmt.Sprintf(format, args...))
}

// Recover plans a quorum recovery. Unless the request asks only for the plan, it then carries it out and waits until this
// host leads. The Raft log is replaced in a single write, and nothing changes before that, so Recover can be repeated after
// any failure.
func (r *Recoverer) Recover(ctx context.Context, req api.QuorumRequest, requester string) (api.QuorumPlan, error) {
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return api.QuorumPlan{}, ctx.Err()
	}

	m := r.cfg.Mesh
	req.Lost = slices.Compact(slices.Sorted(slices.Values(req.Lost)))
	if slices.Contains(req.Lost, m.Self.Name) {
		return api.QuorumPlan{}, refusalf("host %s answers: it is this host", m.Self.Name)
	}
	for deadline := time.Now().Add(m.Pace.ScaleByLoad(findSurvivorsTimeout)); ; {
		// Wait until gossip sees the lost hosts as down, and only then query the survivors. Answers collected earlier could
		// go stale during the wait, as the old leader steps down and copies start or stop.
		if err := r.awaitHostsDownInGossip(ctx, req.Lost); err != nil {
			return api.QuorumPlan{}, err
		}
		answers, err := r.querySurvivors(ctx, req.Lost)
		if err != nil {
			return api.QuorumPlan{}, err
		}

		plan, err := r.attemptRecovery(ctx, req, requester, answers)
		incomplete, ok := errors.AsType[retryableRecoveryError](err)
		if !ok {
			return plan, err
		}
		if time.Now().After(deadline) {
			return plan, cmp.Or(r.checkLiveHostsAnswered(ctx, req.Lost, answers), incomplete.error)
		}
		if m.Pool.ContactMissingHosts(ctx); !sleep.For(ctx, m.Pace.ScaleByLoad(surveyPause)) {
			return plan, ctx.Err()
		}
	}
}

// retryableRecoveryError marks a recovery error as temporary: a retry may succeed once more of the surviving hosts have
// answered.
type retryableRecoveryError struct{ error }

// attemptRecovery makes one attempt at a quorum recovery, based on the state that the surviving hosts have just reported.
func (r *Recoverer) attemptRecovery(ctx context.Context, req api.QuorumRequest, requester string, answers []survivorReport) (api.QuorumPlan, error) {
	m := r.cfg.Mesh
	best, node := hostWithNewestLog(answers), m.Raft.Node()
	switch {
	case best.LogEnd == 0:
		return api.QuorumPlan{}, retryableRecoveryError{
			refusalf("no host that answers has the Raft log open (ganglion hosts says if one cannot open it); bring a voter back, or run this command on one; " +
				"only if all voters are gone for good, return from a backup: ganglion leave --force, then ganglion recover --from REPOSITORY"),
		}
	case best.Name != m.Self.Name || node == nil:
		return api.QuorumPlan{}, &NewerLogElsewhereError{best.Name, best.addr}
	}

	st := node.Status()
	if best.Term == 0 || st.Term == 0 { // a starting Raft server lists no voters yet, which would look like a lost quorum
		return api.QuorumPlan{}, retryableRecoveryError{refusalf("the Raft server of host %s is still starting; try again", m.Self.Name)}
	}
	logged, err := node.ReplayLog()
	if err != nil {
		return api.QuorumPlan{}, fmt.Errorf("recover on host %s: %w", m.Self.Name, err)
	}
	if allRemovedByRecovery(logged, req.Lost) && hasQuorum(st, answers) {
		return api.QuorumPlan{Mesh: logged.MeshName(), Host: m.Self.Name, Earlier: true}, nil
	}

	c := state.QuorumRecovery{Term: best.LogTerm, Index: best.LogEnd, Timers: r.cfg.Timers, By: requester, At: time.Now().UnixMilli()}
	if c.Lost, err = r.confirmLost(ctx, st, logged, req.Lost); err != nil {
		return api.QuorumPlan{}, err
	}
	if hasQuorum(st, answers) {
		return r.removeLostHosts(ctx, node, c, req.Plan)
	}
	return r.replaceLog(ctx, logged, c, answers, req.Plan)
}

// removeLostHosts recovers a mesh whose only voter has survived, as when the second of two hosts is lost. The log is
// complete, so ordinary entries remove the lost hosts.
func (r *Recoverer) removeLostHosts(ctx context.Context, node *consensus.Node, c state.QuorumRecovery, planOnly bool) (api.QuorumPlan, error) {
	if len(c.Lost) == 0 || node.Status().HasOtherVoters() {
		return api.QuorumPlan{}, refusalf("most voters of mesh %s answer, so they can elect a leader; to drop a lost host, run ganglion remove HOST --force",
			r.cfg.Mesh.Self.MeshName())
	}
	before, err := r.cfg.Mesh.Raft.LinearizableState(ctx)
	if err != nil {
		return api.QuorumPlan{}, retryableRecoveryError{
			refusalf("host %s is the only voter, but does not lead (%v); see its log, and try again", r.cfg.Mesh.Self.Name, err),
		}
	}

	after := before
	for _, h := range c.Lost {
		remove := state.Command{RemoveHost: new(state.NewRemoveLostHostCommand(h)), By: c.By}
		if after, _ = after.Apply(after.Revision()+1, remove); planOnly {
			continue
		}
		if _, err := node.Apply(ctx, remove); err != nil { // a rejection means that the host is removed already
			return api.QuorumPlan{}, fmt.Errorf("recover: remove host %s: %w", h.Name, err)
		}
	}
	return r.describePlan(before, after, c), nil
}

// replaceLog restarts Raft with this host as the only voter. The new state is that of the local Raft log, updated with the
// copies and data that the surviving hosts have reported.
func (r *Recoverer) replaceLog(
	ctx context.Context, logged *state.State, c state.QuorumRecovery, answers []survivorReport, planOnly bool,
) (api.QuorumPlan, error) {
	m := r.cfg.Mesh
	var term uint64
	for _, a := range answers {
		c.Survivors, term = append(c.Survivors, a.Survivor), max(term, a.Term, a.Assignments.Term)
	}

	next, adopted, err := logged.RebuildAfterQuorumLoss(c)
	if why, ok := errors.AsType[*topology.Rejected](err); ok && why.Kind == topology.RejectConflict {
		return api.QuorumPlan{}, retryableRecoveryError{refusalf("%v", err)}
	} else if err != nil {
		return api.QuorumPlan{}, refusalf("%v", err)
	}

	// Fetch the encryption keys of secrets now, because only servers of the old Raft configuration share them. The error is
	// ignored, because the requests to the lost hosts always fail.
	_ = r.cfg.Vault.Fetch(ctx, state.SecretsOf(next).Keys())
	plan := r.describePlan(logged, next, c)
	plan.Adopted = append(plan.Adopted, adopted...)
	if planOnly {
		return plan, nil
	}

	if err := m.Raft.Recover(ctx, next, term); err != nil {
		return plan, fmt.Errorf("recover on host %s: %w; run the command again", m.Self.Name, err)
	}
	r.cfg.Logger.Warn("the mesh was recovered; this host is its only voter", "lost", plan.Lost, "era", next.Era(), "by", c.By)
	return plan, r.awaitLeadership(ctx)
}

// allRemovedByRecovery reports whether an earlier recovery has removed all of the named hosts. It returns false if names is
// empty.
func allRemovedByRecovery(s *state.State, names []string) bool {
	return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool {
		_, enrolled := s.Host(name)
		r, _ := s.RevocationByHostName(name)
		return enrolled || !r.HostWasDeclaredLost()
	})
}

// hasQuorum reports whether the hosts that answer have a leader, or enough voters to elect one.
func hasQuorum(st consensus.Status, answers []survivorReport) bool {
	voters, present := 0, 0
	for _, p := range st.Peers {
		if p.Voter {
			voters++
			if slices.ContainsFunc(answers, func(a survivorReport) bool { return a.Server == p.ID }) {
				present++
			}
		}
	}
	return 2*present > voters || slices.ContainsFunc(answers, func(a survivorReport) bool {
		return a.Leads && state.RecoveryCountInLogIndex(a.LogEnd) == state.RecoveryCountInLogIndex(st.LogEnd)
	})
}

// awaitLeadership waits until this host's Raft server leads and commits entries.
func (r *Recoverer) awaitLeadership(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Mesh.Pace.ScaleByLoad(mesh.LeaderTimeout))
	defer cancel()
	for {
		_, err := r.cfg.Mesh.Raft.LinearizableState(ctx)
		if err == nil {
			return nil
		}
		if !sleep.For(ctx, 100*time.Millisecond) {
			return errors.Join(api.Errorf(api.CodeUnknown,
				"recover: the log of host %s is replaced, but the host does not lead yet; see its log, and run the command again", r.cfg.Mesh.Self.Name), err)
		}
	}
}
