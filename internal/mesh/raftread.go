package mesh

import (
	"context"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
)

const (
	// AssignmentsWait is how long a voter holds a blocking read before it answers that
	// nothing changed. It grows with the heartbeat; see Contact.LongPollTimeout.
	AssignmentsWait = 30 * time.Second
	// maxVoterStaleness is how long a voter may be out of contact with the leader and still serve assignments.
	maxVoterStaleness = 2 * time.Second
)

// ServerID is the id of this host's Raft server, empty if it has none.
func (s *LocalRaftServer) ServerID() string {
	if n := s.Node(); n != nil {
		return n.ServerID()
	}
	return ""
}

// LinearizableState returns the state from a linearizable read. It fails unless this host leads.
func (s *LocalRaftServer) LinearizableState(ctx context.Context) (*state.State, error) {
	node := s.Node()
	if node == nil {
		return nil, &consensus.NotLeaderError{}
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := node.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	return node.State(), nil
}

// LinearizableAssignments returns the assignments of host from a linearizable read. It fails unless this host leads.
func (s *LocalRaftServer) LinearizableAssignments(ctx context.Context, host string) (state.HostAssignments, error) {
	st, err := s.LinearizableState(ctx)
	node := s.Node()
	if err == nil && node == nil { // the Raft server has stopped since the read
		err = &consensus.NotLeaderError{}
	}
	if err != nil {
		return state.HostAssignments{}, err
	}
	assigned := st.AssignmentsOf(host)
	assigned.Term = node.Term()
	return assigned, nil
}

// HasRecentLeaderContact reports whether a Raft server is current enough to serve assignments.
func HasRecentLeaderContact(st consensus.Status) bool {
	return InQuorum(st) && (st.Leader || st.LeaderAddr != "" && st.LastContact < maxVoterStaleness)
}

// AssignmentsVersion identifies a version of a host's assignments. Era rises when the mesh is restored from a backup, which can set the
// Raft index back. Versions are therefore compared by Era first, and then by Index.
type AssignmentsVersion struct{ Era, Index uint64 }

// ParseAssignmentsVersion reads a version of a host's assignments from the query parameters "era" and "index".
func ParseAssignmentsVersion(q url.Values) (AssignmentsVersion, error) {
	var m AssignmentsVersion
	for name, n := range map[string]*uint64{"era": &m.Era, "index": &m.Index} {
		var err error
		if *n, err = strconv.ParseUint(q.Get(name), 10, 64); err != nil {
			return m, api.Errorf(api.CodeInvalid, "read assignments: %s %q is not a number", name, q.Get(name))
		}
	}
	return m, nil
}

// before reports whether v is older than other.
func (v AssignmentsVersion) before(other AssignmentsVersion) bool {
	return v.Era < other.Era || v.Era == other.Era && v.Index < other.Index
}

// ParseWait returns how long to hold a blocking read, given its query. That is AssignmentsWait, unless the host asks for
// longer.
func ParseWait(q url.Values) time.Duration {
	seconds, _ := strconv.ParseUint(q.Get("wait"), 10, 16)
	return min(max(time.Duration(seconds)*time.Second, AssignmentsWait), AssignmentsWait/ReportEvery*MaxHeartbeat)
}

// OnLeaderChange runs the callback as soon as this host's Raft server learns of a new leader. Use it to abort requests to the
// old leader, whose connection may be dead. The callback runs at most once, and never if this host has no Raft server. The
// returned function ends the watch, and may be called more than once.
func (s *LocalRaftServer) OnLeaderChange(callback func()) (stop func()) {
	node := s.Node()
	if node == nil {
		return func() {}
	}
	known := node.Status().LeaderAddr
	over, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			moved := node.Leadership()
			if now := node.Status().LeaderAddr; now != "" && now != known {
				callback()
				return
			}
			select {
			case <-moved:
			case <-over:
				return
			}
		}
	}()
	return sync.OnceFunc(func() { close(over); <-ended })
}
