// Package consensustest lets tests run whole quorums in one process and in virtual time: a
// network with cuts, and a store with faults. Nothing here opens a socket or a file, so
// all of it works inside a testing/synctest bubble.
package consensustest

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// callTimeout is how long a call waits for an answer. As on a real network, an unreachable server sends no error.
const callTimeout = 500 * time.Millisecond

// snapshotTimeout is how long the installation of a snapshot waits for an answer.
const snapshotTimeout = 10 * time.Second

// Network connects transports by address. Links can be cut in one direction
// or both. The zero value is not usable: call NewNetwork.
type Network struct {
	mu         sync.Mutex
	transports map[raft.ServerAddress]*Transport
	cut        map[[2]raft.ServerAddress]bool
	calls      int
}

// NewNetwork makes a network without servers.
func NewNetwork() *Network {
	return &Network{transports: map[raft.ServerAddress]*Transport{}, cut: map[[2]raft.ServerAddress]bool{}}
}

// Transport makes the transport of the server at addr, for
// consensus.Config.Transport. A second one at the same address takes the place
// of the first, as after a restart.
func (n *Network) Transport(addr string) *Transport {
	n.mu.Lock()
	defer n.mu.Unlock()
	t := &Transport{net: n, addr: raft.ServerAddress(addr), rpcs: make(chan raft.RPC), closed: make(chan struct{})}
	n.transports[t.addr] = t
	return t
}

// CutOneWay drops all messages in one direction, both calls and answers.
func (n *Network) CutOneWay(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]raft.ServerAddress{raft.ServerAddress(from), raft.ServerAddress(to)}] = true
}

// Isolate cuts addr off from everyone, in both directions.
func (n *Network) Isolate(addr string) {
	for _, other := range n.addrs() {
		if other != addr {
			n.CutOneWay(addr, other)
			n.CutOneWay(other, addr)
		}
	}
}

// Heal restores all links that were cut.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
}

// Calls returns the number of calls made so far, so that a test can check that there was traffic.
func (n *Network) Calls() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.calls
}

func (n *Network) addrs() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var out []string
	for a := range n.transports {
		out = append(out, string(a))
	}
	slices.Sort(out)
	return out
}

// canDeliver reports whether messages from one address currently reach the other.
func (n *Network) canDeliver(from, to raft.ServerAddress) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.cut[[2]raft.ServerAddress{from, to}]
}

func (n *Network) find(addr raft.ServerAddress) *Transport {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.calls++
	return n.transports[addr]
}

// Transport is one server's end of a Network.
type Transport struct {
	net    *Network
	addr   raft.ServerAddress
	rpcs   chan raft.RPC
	once   sync.Once
	closed chan struct{}

	mu        sync.Mutex
	id        raft.ServerID
	heartbeat func(raft.RPC)
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// Identify sets the id of this transport's server; calls meant for another server at the
// same address are refused from then on.
func (t *Transport) Identify(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.id = id
}

// Consumer returns the channel on which Raft receives incoming calls.
func (t *Transport) Consumer() <-chan raft.RPC { return t.rpcs }

// LocalAddr returns the transport's address.
func (t *Transport) LocalAddr() raft.ServerAddress { return t.addr }

// SetHeartbeatHandler sets the handler that answers heartbeats beside the main loop.
func (t *Transport) SetHeartbeatHandler(h func(raft.RPC)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heartbeat = h
}

// Close closes the transport. Calls to and from it fail afterwards.
func (t *Transport) Close() error {
	t.once.Do(func() { close(t.closed) })
	return nil
}

// EncodePeer returns the address as bytes.
func (t *Transport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte { return []byte(addr) }

// DecodePeer undoes EncodePeer.
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// AppendEntriesPipeline is not supported.
func (t *Transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries sends entries to a server. It copies them, as a real network would.
func (t *Transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	sent := *req
	sent.Entries = make([]*raft.Log, len(req.Entries))
	for i, e := range req.Entries {
		entry := *e
		sent.Entries[i] = &entry
	}
	return call(t, id, to, &sent, resp, nil)
}

// RequestVote asks for a vote.
func (t *Transport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	sent := *req
	return call(t, id, to, &sent, resp, nil)
}

// RequestPreVote asks whether a vote would be given.
func (t *Transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	sent := *req
	return call(t, id, to, &sent, resp, nil)
}

// InstallSnapshot sends a snapshot.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	sent := *req
	return call(t, id, to, &sent, resp, data)
}

// TimeoutNow hands leadership over.
func (t *Transport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	sent := *req
	return call(t, id, to, &sent, resp, nil)
}

// call sends one request and waits for the answer. The answer is lost if the return link is cut when it is sent.
func call[R any](t *Transport, id raft.ServerID, to raft.ServerAddress, req any, resp *R, data io.Reader) error {
	select {
	case <-t.closed:
		return raft.ErrTransportShutdown
	default:
	}

	limit := callTimeout
	if data != nil {
		limit = snapshotTimeout
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()

	peer := t.net.find(to)
	if peer == nil {
		return fmt.Errorf("call %s: nobody is there", to)
	}
	answer := make(chan raft.RPCResponse, 1)
	if t.net.canDeliver(t.addr, to) {
		if err := peer.serve(raft.RPC{Command: req, Reader: data, RespChan: answer}, id, timer, t.closed); err != nil {
			return fmt.Errorf("call %s: %w", to, err)
		}
	}

	select {
	case r := <-answer:
		if !t.net.canDeliver(to, t.addr) {
			<-timer.C // lost on the way back
			return fmt.Errorf("call %s: %w", to, errTimeout)
		}
		if r.Error != nil {
			return r.Error
		}
		*resp = *r.Response.(*R)
		return nil
	case <-t.closed:
		return raft.ErrTransportShutdown
	case <-timer.C:
		return fmt.Errorf("call %s: %w", to, errTimeout)
	}
}

var errTimeout = errors.New("timed out")

// serve delivers a call to Raft. Like the network transport, it handles heartbeats outside the main loop, so that they
// continue while a disk hangs.
func (t *Transport) serve(rpc raft.RPC, meant raft.ServerID, timer *time.Timer, callerGone <-chan struct{}) error {
	t.mu.Lock()
	id, heartbeat := t.id, t.heartbeat
	t.mu.Unlock()
	if id != "" && id != meant {
		return fmt.Errorf("it is %s, not %s", id, meant)
	}
	select {
	case <-t.closed:
		return errors.New("connection refused")
	default:
	}

	if heartbeat != nil && isHeartbeat(rpc.Command) {
		go heartbeat(rpc) // never blocks, because RespChan is buffered
		return nil
	}
	select {
	case t.rpcs <- rpc:
		return nil
	case <-t.closed:
		return errors.New("connection reset")
	case <-callerGone:
		return raft.ErrTransportShutdown
	case <-timer.C:
		return errTimeout
	}
}

func isHeartbeat(cmd any) bool {
	req, ok := cmd.(*raft.AppendEntriesRequest)
	return ok && req.Term != 0 && req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
}
