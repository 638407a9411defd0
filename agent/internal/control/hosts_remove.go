package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// removeHost advances the removal of a host by one step, and returns the reason for any wait.
// The client repeats the request until the host is gone. Each step depends only on the log and
// the host's reports, so a new leader can continue.
func (ctl *Control) removeHost(ctx context.Context, tx *transaction, req Named[api.RemoveRequest]) (api.Removal, error) {
	name := req.Name
	st, err := tx.read(ctx)
	if err != nil {
		return api.Removal{}, err
	}
	h, ok := st.Host(name)
	if !ok {
		return describePastRemoval(st, name)
	}
	if len(st.Hosts()) == 1 {
		return api.Removal{}, api.Errorf(api.CodeRejected, "remove host %s: it is the last host of mesh %s; run ganglion leave there to end the mesh", name, ctl.self.MeshName())
	}
	if allOthersAreWorkers(st, name) {
		return api.Removal{}, api.Errorf(api.CodeRejected, "remove host %s: all other hosts are workers, which cannot lead; add a host with ganglion token create first", name)
	}

	// A reachable host is drained and deletes its files before it is removed. An unreachable one can be removed only with
	// --force.
	out := api.Removal{Host: name, ID: h.ID, Proved: []string{}, Unproved: []string{}}
	rm := state.RemoveHost{Name: name, ID: h.ID}
	if ctl.isReachable(h, time.Now()) && !(h.Worker && req.Body.Force) { // with force, do not wait for a worker: it is untrusted and could stall its removal
		rm.Drained = true
		out.Waiting, err = ctl.advanceDrainAndCleanup(ctx, tx, st, h, req.Body.Force, &out)
	} else if out.Unproved = []string{mesh.ProvedCopies, mesh.ProvedFiles}; !req.Body.Force {
		return api.Removal{}, api.Errorf(api.CodeRejected, "remove host %s: it does not answer, so nobody can see whether its copies have ended and its files are gone; "+
			"start it and try again, or remove it without that proof (--force)", name)
	}

	if err == nil && out.Waiting == "" {
		out.Waiting, err = ctl.removeFromQuorum(ctx, h)
	}
	if err != nil || out.Waiting != "" {
		return out, err
	}
	rm.Unproved = out.Unproved
	return ctl.unenrol(ctx, tx, rm, out)
}

// isReachable reports whether a host can be asked to remove its copies and files: gossip sees it alive, or it reports to
// the leader. A host that has only just gone silent still counts.
func (ctl *Control) isReachable(h state.Host, now time.Time) bool {
	m, known := gossip.Find(ctl.pool.Members(), h.Name)
	if known && m.Status != gossip.StatusFailed && m.Status != gossip.StatusLeft {
		return true
	}
	r, ok := ctl.reports.Of(h.Name, now).Current()
	return ok && r.HostID == h.ID
}

// advanceDrainAndCleanup drains a host and checks that it has removed its files. It returns the reason to wait, or "" when done.
func (ctl *Control) advanceDrainAndCleanup(ctx context.Context, tx *transaction, st *state.State, h state.Host, force bool, out *api.Removal) (string, error) {
	if !h.Removing {
		if waits, err := ctl.evacuateData(ctx, tx, h, force); err != nil || waits != "" {
			return waits, err
		}
		if _, err := tx.change(ctx, state.Command{SetDrain: &state.SetDrain{Host: h.Name, Drain: topology.DrainDraining, Removing: true}}); err != nil {
			return "", err
		}
		return "it is being emptied", nil
	}
	if h.Drain != topology.DrainDrained {
		return ctl.whyNotDrained(st, h.Name), nil
	}

	rep, ok := ctl.reports.Of(h.Name, time.Now()).Current()
	switch {
	case !ok || rep.HostID != h.ID || rep.SliceIndex < st.AssignmentsOf(h.Name).Index:
		return "it has not yet reported its remaining copies and files", nil
	case len(rep.Copies) > 0:
		return fmt.Sprintf("%d copies still run there", len(rep.Copies)), nil
	case rep.Cleared:
		out.Proved = append(out.Proved, mesh.ProvedCopies, mesh.ProvedFiles)
	case rep.Left != "" && force:
		out.Proved, out.Unproved = append(out.Proved, mesh.ProvedCopies), append(out.Unproved, mesh.ProvedFiles)
	case rep.Left != "":
		return "it cannot remove the files of its copies: " + rep.Left, nil
	default:
		return "it is removing the files of its copies", nil
	}
	return "", nil
}

// evacuateData moves the data off a host that is to be removed, and drains it. It returns the reason to wait, or "" when
// done. With force, data that cannot move does not stop the removal.
func (ctl *Control) evacuateData(ctx context.Context, tx *transaction, h state.Host, force bool) (string, error) {
	st, obs, err := ctl.observedStateWithNeeds(ctx, tx, func(s *state.State) (ask state.Inquiry) {
		if h.Drain == topology.DrainNone { // during a drain, the leader asks by itself
			ask.Needs = s.NeedsOfCopiesOn(h.Name)
		}
		return ask
	})
	if _, ok := obs.Hosts[h.Name]; err != nil || !ok {
		return "", err
	}
	plan := planner.PlanDataEvacuation(st, obs, h.Name)
	if len(plan.Stay) > 0 && !force {
		again := "remove it again"
		if h.Drain != topology.DrainNone {
			again = "run ganglion undrain " + h.Name + " and " + again
		}
		return "", api.Errorf(api.CodeRejected, "remove host %s: the mesh would lose data of %s. Fix that, then %s; or give the data up with --force",
			h.Name, joinUnplacedReasons(plan.Stay), again)
	}
	if err = ctl.beginCopyMoves(ctx, tx, plan.Moves); err == nil && plan.Waits != "" && h.Drain == topology.DrainNone {
		_, err = tx.change(ctx, state.Command{SetDrain: &state.SetDrain{Host: h.Name, Drain: topology.DrainDraining}})
	}
	return plan.Waits, err
}

// whyNotDrained explains why a host is not drained yet, with the reason for one copy if it is known.
func (ctl *Control) whyNotDrained(st *state.State, host string) string {
	placed := st.PlacementsOn(host)
	if len(placed) == 0 {
		return "its copies are being stopped"
	}
	text := fmt.Sprintf("%d copies are still placed on it", len(placed))
	if d := ctl.leader.Decision(); d != nil {
		for _, u := range slices.Concat(d.Stays, d.Unplaced) {
			if slices.ContainsFunc(placed, func(p state.Placement) bool { return p.Key() == u.Copy }) {
				return text + ": " + u.Copy.String() + ": " + u.Reason
			}
		}
	}
	return text + ": " + placed[0].Key().String() + " is on its way"
}

// removeFromQuorum takes a host's Raft server out of the quorum. It returns the reason to wait, or "" when done. If the
// host is the leader, it transfers leadership first.
func (ctl *Control) removeFromQuorum(ctx context.Context, h state.Host) (string, error) {
	if h.Name == ctl.self.Name {
		node := ctl.raft.Node()
		if node == nil {
			return "", &consensus.NotLeaderError{}
		}
		// Mark this host as leaving before transferring leadership. If it is the only voter, that makes another host a
		// voter.
		ctl.leader.Retire(h.ID)
		if err := node.Transfer(ctx); err != nil && !errors.As(err, new(*consensus.NotLeaderError)) {
			return fmt.Sprintf("it leads, and no other host can take over yet: %v", err), nil
		}
		return "it led; another leads now", nil
	}
	for _, p := range ctl.raftServers() {
		if p.Name == h.Name {
			ctl.leader.Retire(h.ID)
			return "it is still in the quorum", nil
		}
	}
	return "", nil
}

// unenrol takes the host off the roster, which revokes its identity. The leader's loop emits
// the event.
func (ctl *Control) unenrol(ctx context.Context, tx *transaction, rm state.RemoveHost, out api.Removal) (api.Removal, error) {
	res, err := tx.commit(ctx, state.Command{RemoveHost: &rm})
	if err != nil {
		return api.Removal{}, err
	}
	ctl.reports.Forget(rm.Name)
	out.Done, out.Revision = true, res.Revision
	out.Proved = append(out.Proved, mesh.ProvedPeer, mesh.ProvedIdentity)
	addExposedSecrets(&out, tx.latest())
	out.Tokens = tokensCreatedOnHost(tx.latest(), rm.Name, time.Now())
	if id, ok := tx.caller.Token(); ok {
		out.OwnToken = id
	}
	return out, nil
}

// addExposedSecrets lists in the response the secrets that a removed host had access to, so that the user can rotate them.
// For each secret, it also lists the backup targets and the stateful apps that use it.
func addExposedSecrets(out *api.Removal, st *state.State) {
	r, _ := st.Revoked(out.ID)
	out.WithData, out.Passwords, out.Credentials = map[string][]string{}, map[string][]string{}, map[string][]string{}
	for _, t := range st.BackupTargets() {
		for _, name := range spec.SecretsOfTarget(t.Spec) {
			switch {
			case !slices.Contains(r.Secrets, name):
			case name == t.Spec.Password:
				out.Passwords[name] = append(out.Passwords[name], t.Spec.Name)
			default:
				out.Credentials[name] = append(out.Credentials[name], t.Spec.Name)
			}
		}
	}

	for a := range st.AppEntries() {
		for name, use := range a.Spec.Secrets { // order does not matter
			if a.KeepsData() && use.Certificate == "" && slices.Contains(r.Secrets, name) {
				out.WithData[name] = append(out.WithData[name], a.Spec.Name)
			}
		}
	}

	for _, name := range r.Secrets {
		switch x, ok := state.SecretsOf(st).Get(name); {
		case name == state.CertificateSecretPrefix:
			out.Certificates = true
		case state.IsInternalSecret(name):
			out.CertificateKeys = true
		case ok:
			v, _ := x.Value(x.Current)
			out.Secrets = append(out.Secrets, api.SeenSecret{Name: name, Generated: v.Generated})
		}
	}
}

// describePastRemoval answers for a host that is already off the roster, so that asking twice is harmless.
func describePastRemoval(state *state.State, name string) (api.Removal, error) {
	r, ok := state.RevocationByHostName(name)
	if !ok || r.Left && !r.HostWasDeclaredLost() {
		return api.Removal{}, api.Errorf(api.CodeNotFound, "remove host %s: there is no such host in mesh %s (ganglion hosts)", name, state.MeshName())
	}
	out := api.Removal{Host: name, ID: r.ID, Done: true, Revision: r.Index}
	addExposedSecrets(&out, state)
	out.Tokens = tokensCreatedOnHost(state, name, time.Now())
	out.Proved, out.Unproved = mesh.VerifiedRemovalSteps(r)
	return out, nil
}

// retireHost takes a drained host off the roster at its own request, once it is out of the quorum. The leader cannot
// retire itself, so it transfers leadership first.
func (ctl *Control) retireHost(ctx context.Context, tx *transaction, name string) (None, error) {
	if !tx.caller.IsHost(name) {
		return None{}, api.Errorf(api.CodeDenied, "retire host %s: only its own agent may", name)
	}

	st, err := tx.read(ctx)
	if err != nil {
		return None{}, err
	}
	h, ok := st.Host(name)
	if !ok {
		return None{}, nil
	}
	if h.Drain != topology.DrainDrained {
		return None{}, api.Errorf(api.CodeRejected, "retire host %s: it is not drained", name)
	}
	if waiting, err := ctl.removeFromQuorum(ctx, h); err != nil || waiting != "" {
		if err == nil {
			err = api.Errorf(api.CodeRejected, "retire host %s: %s", name, waiting)
		}
		return None{}, err
	}
	if _, err := tx.commit(ctx, state.Command{RemoveHost: &state.RemoveHost{Name: name, ID: h.ID, Left: true}}); err != nil {
		return None{}, err
	}
	ctl.reports.Forget(name) // no need to emit HostLeft here: the leader's loop does that
	return None{}, nil
}
