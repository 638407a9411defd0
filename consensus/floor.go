package consensus

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// FloorError means that the mesh is below the floor (state.MinLevel), so the leader neither plans nor accepts changes.
type FloorError struct {
	Level  uint            // the mesh's level
	Voters []BlockingVoter // empty while the leader has yet to read the levels of the voters, or is about to raise the mesh
}

// BlockingVoter is a Raft server that keeps the mesh below the floor.
type BlockingVoter struct {
	Host string // the host's name, or the server's address if no host is known for it
	Old  bool   // its agent is below the floor; otherwise its level is unknown, and may be
}

// Reason says why the voter blocks the mesh, and what a user can do.
func (v BlockingVoter) Reason() string {
	remove := "ganglion remove " + v.Host + " --force"
	if v.Old {
		return fmt.Sprintf("voter %s runs a release before %s: install %[2]s or later there with its package manager, or stop its agent and run %s",
			v.Host, state.MinRelease, remove)
	}
	return fmt.Sprintf("the release of voter %s is not known yet: start its agent, or run %s if it is gone for good", v.Host, remove)
}

func (e *FloorError) Error() string {
	var reasons []string
	for _, v := range e.Voters {
		reasons = append(reasons, v.Reason())
	}
	if len(reasons) == 0 {
		reasons = []string{"the leader is reading the releases of the voters; try again in a moment"}
	}
	return fmt.Sprintf("the mesh is at level %d, and this release needs level %d; %s", e.Level, state.MinLevel, strings.Join(reasons, "; "))
}

// floorOf returns the level that a state must have. A log without a mesh has no floor: its founding commands set the level.
func (n *Node) floorOf(st *state.State) uint {
	if st.MeshID() == "" {
		return 0
	}
	return n.machine.release.Floor
}

// BelowFloor returns nil if a state of this node has reached the floor. Only the leader knows the voters that prevent that.
func (n *Node) BelowFloor(st *state.State) *FloorError {
	if st.FeatureLevel() >= n.floorOf(st) {
		return nil
	}
	return &FloorError{Level: st.FeatureLevel(), Voters: n.levels.blockingVotersInTerm(n.Term())}
}

// ensureFloor raises the mesh to the floor if cmd needs that, or returns a *FloorError. It waits like ensureMeshLevel.
// It does not go above the floor, so the voters can still return to the last release.
func (n *Node) ensureFloor(ctx context.Context, cmd state.Command, freshAfter time.Time, timeout time.Duration) error {
	if n.BelowFloor(n.State()) == nil || cmd.AllowedBelowFloor() {
		return nil
	}

	floor := n.machine.release.Floor
	if st := n.Status(); !st.Leader || len(st.Peers) > 1 { // a sole server knows all levels
		usable, err := n.awaitMeshLevel(ctx, floor, freshAfter, timeout)
		if err != nil {
			return err
		}
		if below := n.BelowFloor(n.State()); below != nil && usable < floor {
			return below
		}
	}
	return n.raiseMeshLevel(ctx, floor)
}

// blockingVoters returns the other servers that are not known to support the floor. Non-voters count, because they
// apply the log too.
func blockingVoters(st *state.State, input policyInput) (blocking []BlockingVoter) {
	for _, s := range input.servers {
		i := slices.IndexFunc(input.candidates, func(c Candidate) bool { return c.ID == s.id })
		switch {
		case s.id == input.self:
		case i < 0:
			blocking = append(blocking, BlockingVoter{Host: hostNameOf(st, s)})
		case input.candidates[i].Level < input.floor:
			blocking = append(blocking, BlockingVoter{Host: input.candidates[i].Host, Old: true})
		}
	}
	return blocking
}

func hostNameOf(st *state.State, s server) string {
	for h := range st.EachHost() {
		if h.ID == HostOf(s.id) {
			return h.Name
		}
	}
	return s.addr
}
