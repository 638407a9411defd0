package consensus

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// trackingTransport is the transport that Raft uses. It wraps the network transport, supplies the server's current
// address, and records every answer of a follower.
//
// It never pipelines appends: a pipeline can get stuck after a follower's disk stalls, and gains nothing on a LAN.
type trackingTransport struct {
	raft.Transport
	preVote           raft.WithPreVote
	id                raft.ServerID
	addr              func() string      // returns the current address of this server
	streams           *idCheckingStreams // nil in tests without a network
	route             func(raft.ServerID, raft.ServerAddress) raft.ServerAddress
	progress          *followerTracker
	heartbeatInterval time.Duration // the maximum interval between two messages to a follower
	applied           *publishedState
	followerLags      chan struct{} // signals that a follower lags or has a newer term, and needs an append; capacity 1
	sends             inFlightSends
	leaderChecks      *leadershipCheckTracker
	closed            atomic.Bool
}

var (
	_ raft.WithPreVote = (*trackingTransport)(nil)
	_ raft.WithClose   = (*trackingTransport)(nil)
)

// idCheckingTransport is implemented by in-memory test transports. Like real connections, they check that a call
// reaches the server that it is meant for.
type idCheckingTransport interface{ Identify(raft.ServerID) }

// newTransport builds the transport. A network transport starts to accept at once.
func (n *Node) newTransport() (*trackingTransport, error) {
	transport := &trackingTransport{
		id: raft.ServerID(n.id), addr: n.addr, progress: n.progress, route: n.resolve, heartbeatInterval: n.cfg.heartbeatInterval(),
		applied: n.machine.publishedState, followerLags: make(chan struct{}, 1), leaderChecks: newLeadershipCheckTracker(),
	}

	if n.cfg.Transport != nil {
		transport.Transport = n.cfg.Transport
		if t, ok := n.cfg.Transport.(idCheckingTransport); ok {
			t.Identify(raft.ServerID(n.id))
		}
	} else {
		transport.route = func(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
			return raft.ServerAddress(string(id) + serverIDSeparator + string(n.resolve(id, addr)))
		}
		transport.streams = &idCheckingStreams{StreamLayer: n.cfg.Streams, self: n.id}
		transport.Transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:          transport.streams,
			MaxPool:         connectionsPooled,
			MaxRPCsInFlight: 1,
			Timeout:         ioTimeout,
			Logger:          newRaftLogger(n.log),
		})
	}

	var ok bool
	if transport.preVote, ok = transport.Transport.(raft.WithPreVote); !ok {
		return nil, errors.New("run consensus: the transport has no pre-vote, and a returning server would depose leaders")
	}
	return transport, nil
}

// resolve returns the address that Config.Resolve knows for a server, or else addr.
func (n *Node) resolve(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	if n.cfg.Resolve == nil {
		return addr
	}
	if known, ok := n.cfg.Resolve(string(id)); ok && known != "" {
		return raft.ServerAddress(known)
	}
	return addr
}

// LocalAddr returns the address by which other servers reach this one, which may differ from the address it listens on.
func (t *trackingTransport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.addr()) }

// EncodePeer encodes this server's current address: raft itself asks for LocalAddr only
// once.
func (t *trackingTransport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	if id == t.id {
		addr = t.LocalAddr()
	}
	return t.Transport.EncodePeer(id, addr)
}

// header returns the header of a call that bypasses raft.
func (t *trackingTransport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.id), Addr: t.EncodePeer(t.id, t.LocalAddr())}
}

// closeConnections closes all connections. The next calls make new ones.
func (t *trackingTransport) closeConnections() {
	if t.streams != nil {
		t.streams.closeConnections() //nolint:errcheck // they are of no use any more
	}
	if s, ok := t.Transport.(interface{ CloseStreams() }); ok {
		s.CloseStreams()
	}
}

// AppendEntriesPipeline is not supported.
func (t *trackingTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries sends log entries or a heartbeat to a follower, and records the follower's progress.
func (t *trackingTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.closed.Load() {
		return raft.ErrTransportShutdown
	}
	if isHeartbeat(req) {
		t.delayHeartbeat(id)
	}

	size := 0
	for _, e := range req.Entries {
		size += len(e.Data)
	}
	defer t.sends.begin(int64(size))()
	err := t.sendAppend(id, to, req, resp)
	if err != nil {
		t.progress.recordFailure(id)
		return err
	}

	t.progress.recordAnswer(id, req, resp)
	if isHeartbeat(req) && resp.Success && t.progress.isBehind(id, t.applied.lastChange()) {
		wakeup.Send(t.followerLags)
	}
	return nil
}

// isHeartbeat reports whether req is a heartbeat rather than replication.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && req.LeaderCommitIndex == 0
}

// delayHeartbeat delays a heartbeat to a follower that has recently answered any call. Raft sends up to ten heartbeats
// per follower timeout, regardless of other traffic, and they are most of an idle leader's work.
func (t *trackingTransport) delayHeartbeat(id raft.ServerID) {
	for !t.closed.Load() {
		wait := t.heartbeatInterval - t.progress.sinceLastAnswer(id)
		if wait <= 0 {
			return
		}
		time.Sleep(wait) //nolint:forbidigo // holding back is its purpose; it ends by itself within a beat
	}
}

// InstallSnapshot sends a snapshot, and notes the answer.
func (t *trackingTransport) InstallSnapshot(
	id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	defer t.sends.begin(req.Size)()
	err := t.Transport.InstallSnapshot(id, t.route(id, to), req, resp, data)
	if err == nil && resp.Success {
		t.progress.recordSnapshot(id, req.Term, req.LastLogIndex)
	}
	return err
}

// RequestVote asks for a vote.
func (t *trackingTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.Transport.RequestVote(id, t.route(id, to), req, resp)
}

// RequestPreVote asks whether a vote would be given.
func (t *trackingTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.preVote.RequestPreVote(id, t.route(id, to), req, resp)
}

// TimeoutNow hands leadership to a follower by asking it to start an election. Raft refuses writes during this call, so the
// call gives up after about one election timeout. An unanswered RPC continues in the background until its connection is
// closed.
func (t *trackingTransport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	done := make(chan error, 1)
	var answer raft.TimeoutNowResponse
	go func() { done <- t.Transport.TimeoutNow(id, t.route(id, to), req, &answer) }()
	timer := time.NewTimer(2 * t.heartbeatInterval)
	defer timer.Stop()
	select {
	case err := <-done:
		*resp = answer
		return err
	case <-timer.C:
		return fmt.Errorf("hand leadership to %s: no answer within %v", to, 2*t.heartbeatInterval)
	}
}

// Close closes the underlying transport, and stops all appends and heartbeats. Raft's own
// transport would keep dialling, and a leader with a hung loop would keep sending
// heartbeats.
func (t *trackingTransport) Close() error {
	t.closed.Store(true)
	if s, ok := t.Transport.(interface{ CloseStreams() }); ok {
		s.CloseStreams()
	}
	if c, ok := t.Transport.(raft.WithClose); ok {
		return c.Close()
	}
	return nil
}

// serverIDSeparator separates the server id from the network address in the "id@host:port" addresses that Raft's network
// transport dials.
const serverIDSeparator = "@"

// idCheckingStreams sends the id of the intended server at the start of every connection, and refuses connections meant
// for another server. Raft itself routes only by address. A host that returned with an empty log at its old address
// would be mistaken for its former server, and its vote could discard entries that the former server had acknowledged.
type idCheckingStreams struct {
	StreamLayer
	self string

	mu     sync.Mutex
	open   map[*trackedConn]bool
	closed bool
}

// trackedConn is an open connection between servers. Raft gives each RPC the same timeout, whatever its size. To allow for
// slow links, each write extends the deadline in proportion to its size.
type trackedConn struct {
	net.Conn
	owner    *idCheckingStreams
	deadline time.Time // deadline of the current RPC; zero if it has none
}

// SetDeadline sets the deadline of a new call, which Write then extends.
func (c *trackedConn) SetDeadline(t time.Time) error {
	c.deadline = t
	return c.Conn.SetDeadline(t)
}

// Write extends the deadline by the time that p takes on a slow link, and writes p.
func (c *trackedConn) Write(p []byte) (int, error) {
	if !c.deadline.IsZero() {
		c.deadline = c.deadline.Add(transmissionTime(int64(len(p))))
		if err := c.Conn.SetDeadline(c.deadline); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(p)
}

// Close closes the connection and forgets it.
func (c *trackedConn) Close() error {
	c.owner.mu.Lock()
	delete(c.owner.open, c)
	c.owner.mu.Unlock()
	return c.Conn.Close()
}

// trackConn registers conn, so that Close closes it.
func (s *idCheckingStreams) trackConn(conn net.Conn) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.Join(net.ErrClosed, conn.Close())
	}
	c := &trackedConn{Conn: conn, owner: s}
	if s.open == nil {
		s.open = map[*trackedConn]bool{}
	}
	s.open[c] = true
	return c, nil
}

// Close closes the listener and all open connections. Raft itself would first wait for its calls, and a call to a
// silent server takes ten seconds to fail.
func (s *idCheckingStreams) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	return errors.Join(s.StreamLayer.Close(), s.closeConnections())
}

// closeConnections closes the connections that are open.
func (s *idCheckingStreams) closeConnections() (err error) {
	s.mu.Lock()
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	for _, c := range open {
		err = errors.Join(err, c.Close())
	}
	return err
}

// Accept returns the next connection. The intended server id is checked on the first read, in the goroutine that serves
// the connection.
func (s *idCheckingStreams) Accept() (net.Conn, error) {
	conn, err := s.StreamLayer.Accept()
	if err != nil {
		return nil, err
	}
	if conn, err = s.trackConn(conn); err != nil {
		return nil, err
	}
	return &idCheckingConn{Conn: conn, self: s.self}, nil
}

// Dial connects to "id@host:port".
func (s *idCheckingStreams) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, addr, ok := strings.Cut(string(target), serverIDSeparator)
	if !ok {
		return nil, fmt.Errorf("dial server: %q names no server", target)
	}
	conn, err := s.StreamLayer.Dial(id, addr, timeout)
	if err == nil {
		conn, err = s.trackConn(conn)
	}
	if err != nil {
		return nil, err
	}

	err = conn.SetWriteDeadline(time.Now().Add(timeout))
	if err == nil {
		_, err = io.WriteString(conn, id)
	}
	if err = errors.Join(err, conn.SetWriteDeadline(time.Time{})); err != nil {
		return nil, errors.Join(fmt.Errorf("dial server: %w", err), conn.Close())
	}
	return conn, nil
}

// idCheckingConn is an accepted connection that begins with the id of the server that the caller intends to reach.
type idCheckingConn struct {
	net.Conn
	self string
	once sync.Once
	err  error
}

// Read verifies the intended server id before it returns any data.
func (c *idCheckingConn) Read(p []byte) (int, error) {
	c.once.Do(func() { c.err = c.checkIntendedServer() })
	if c.err != nil {
		return 0, c.err
	}
	return c.Conn.Read(p)
}

func (c *idCheckingConn) checkIntendedServer() error {
	meant := make([]byte, len(c.self))
	err := c.SetReadDeadline(time.Now().Add(ioTimeout))
	if err == nil {
		_, err = io.ReadFull(c.Conn, meant)
	}
	if err != nil {
		return fmt.Errorf("accept server: %w", err)
	}
	if string(meant) != c.self {
		return errors.Join(errors.New("accept server: the call is meant for another server"), c.Close())
	}
	return c.SetReadDeadline(time.Time{})
}
