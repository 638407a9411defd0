package mesh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/durable"
)

// Recover makes this host's server the only voter, with state in place of its log. Its term is above
// term afterwards.
func (s *RaftSlot) Recover(ctx context.Context, state *topology.State, term uint64) error {
	n := s.Node()
	if n == nil {
		return consensus.ErrStopped
	}
	if err := s.saveSuperseded(n); err != nil {
		return err
	}
	return s.end(ctx, ending{node: n, reopen: true, then: func() error {
		n, err := consensus.New(s.config())
		if err != nil {
			return err
		}
		return errors.Join(n.Recover(state, term), n.Close())
	}})
}

// Superseded reports whether this host's server has a log from before the given number of recoveries.
func (s *RaftSlot) Superseded(recoveries uint64) bool {
	n := s.Node()
	if n == nil || recoveries == 0 {
		return false
	}
	end := n.Status().LogEnd
	return end > 0 && topology.Recoveries(end) < recoveries
}

// GiveWay ends a superseded server, even if it leads. The authority must have sealed the number.
func (s *RaftSlot) GiveWay(ctx context.Context, recoveries uint64) error {
	n := s.Node()
	if !s.Superseded(recoveries) {
		return nil
	}
	return s.drop(ctx, n, "the mesh was recovered without it")
}

// drop saves the state of a server whose log the mesh has left behind, ends it and wipes the log.
func (s *RaftSlot) drop(ctx context.Context, n *consensus.Node, why string) error {
	s.log.Warn("this host's Raft server ends", "why", why, "declarations_saved_to", s.superseded)
	if err := s.saveSuperseded(n); err != nil { // two logs are worse than a missing file
		s.log.Error("end superseded raft server", "error", err)
	}
	return s.end(ctx, ending{node: n, then: func() error { return consensus.Wipe(s.dir) }})
}

// saveSuperseded writes the state of a log that is about to be replaced, as ganglion snapshot save
// does without keys.
func (s *RaftSlot) saveSuperseded(n *consensus.Node) error {
	state, err := n.Logged()
	var file bytes.Buffer
	if err == nil {
		err = topology.Backup{State: state.WithoutSecrets(), Saved: time.Now(), By: "recover"}.Write(&file)
	}
	if err == nil {
		err = durable.Replace(s.superseded, file.Bytes(), 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the present log to %s: %w", s.superseded, err)
	}
	return nil
}
