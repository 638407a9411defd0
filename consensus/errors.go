package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

var (
	// ErrFatal is wrapped by Run's error when the server cannot go on. A new Node may be
	// opened on the same directory after a pause.
	ErrFatal = errors.New("the Raft server cannot go on")
	// ErrStuckDisk means that this server was the leader, but its log did not commit for too long, because its disk or
	// the replication hangs. The server must stop, since a leader with a hung disk keeps sending heartbeats and is
	// never replaced. It is wrapped with ErrFatal.
	ErrStuckDisk = errors.New("the log does not commit")
	// ErrStore means that the disk refused a write of the log. The state after a failed flush
	// is unknown, so the write is never retried. Wrapped with ErrFatal.
	ErrStore = errors.New("the log cannot be written")
	// ErrHalted means that a committed entry could not be understood, and that
	// applying later ones would make this server diverge. Wrapped with ErrFatal.
	ErrHalted = errors.New("a committed entry cannot be applied")

	// ErrUnknownOutcome means that a command may or may not have been committed:
	// read before trying again, or repeat it with the same request id.
	ErrUnknownOutcome = errors.New("the outcome is unknown: the command may or may not have been committed")
	// ErrNoEncoding means that a command cannot be encoded as a log entry that voters could read and apply.
	ErrNoEncoding = errors.New("the command cannot be proposed")
	// ErrStopped means that the node does not run (yet, or any more).
	ErrStopped = errors.New("consensus is not running")
	// ErrBootstrapped means that this host has once been part of a mesh, and must
	// not found another.
	ErrBootstrapped = errors.New("this host was part of a mesh before: join it again, or remove its data to found a new one")
)

// NotLeaderError means that another server must be asked. The command was not
// proposed.
type NotLeaderError struct {
	Leader string // mesh address of the leader; empty if there is none or none is known
}

// Error names the leader, if it is known.
func (e *NotLeaderError) Error() string {
	if e.Leader == "" {
		return "not the leader, and no leader is known"
	}
	return "not the leader: ask " + e.Leader
}

// asDefiniteRejection maps a Raft error that definitely refuses a proposal to an error of this package. ok is false if the outcome
// is unknown.
func (n *Node) asDefiniteRejection(err error) (mapped error, ok bool) {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return &NotLeaderError{Leader: n.otherLeaderAddr()}, true
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("propose: the leader is busy, nothing was proposed: %w", context.DeadlineExceeded), true
	}
	return nil, false
}

// otherLeaderAddr returns the address of the leader, or "" if this server leads or no leader is known.
func (n *Node) otherLeaderAddr() string {
	r := n.raft.Load()
	if r == nil {
		return ""
	}
	addr, id := r.LeaderWithID()
	if string(id) == n.id {
		return ""
	}
	return string(addr)
}
