package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// maxHops bounds how often a request is forwarded: from an agent to a voter, from there to
// the leader, and once more if leadership moved meanwhile.
const maxHops = 3

// The pause between two attempts to reach the leader is leaderRetryPerRequest times the number of waiting requests, but at
// least leaderRetry.
const (
	leaderRetry           = 100 * time.Millisecond
	leaderRetryPerRequest = 2 * time.Millisecond
)

// dispatcher runs an operation on this host, or forwards its request to the leader.
type dispatcher struct {
	control     *control.Control
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	raft        *mesh.LocalRaftServer
	router      *mesh.Router
	assignments mesh.Assignments
	noLeader    func() error
	log         *slog.Logger

	waiting atomic.Int64 // number of requests that are waiting in awaitLeader
}

// call decodes a request, and runs its operation on this host.
func (d *dispatcher) call(op control.Bound, r *http.Request, body []byte) (any, error) {
	return op.Call(r.Context(), d.control, callerOf(r), inputOf(r, body))
}

// onThisHost serves an operation that any agent answers by itself.
func (d *dispatcher) onThisHost(op control.Bound) route {
	return route{op.Permission, func(w http.ResponseWriter, r *http.Request) {
		body, err := ReadBody(r)
		if err != nil {
			wire.WriteError(w, err)
			return
		}
		v, err := d.call(op, r, body)
		d.respond(w, r, v, err)
	}}
}

// atLeader serves an operation that must run on the leader: other hosts forward the request. During an election the request
// waits. A request that a leader has begun to execute is never repeated.
func (d *dispatcher) atLeader(op control.Bound) route {
	return route{op.Permission, func(w http.ResponseWriter, r *http.Request) {
		body, err := ReadBody(r)
		if err != nil {
			wire.WriteError(w, err)
			return
		}
		hops := callerOf(r).Hops
		ctx, cancel := context.WithTimeout(r.Context(), mesh.LeaderTimeout)
		defer cancel()
		for {
			done, lostQuorum := d.tryLeader(w, r, body, hops, op)
			if done {
				return
			}
			if hops > 0 { // the forwarder retries, and may know a better host
				cancel()
			}
			if !d.awaitLeader(ctx) {
				wire.WriteError(w, preferDeniedError(r, d.noLeaderError(lostQuorum)))
				return
			}
		}
	}}
}

// noLeaderError returns the error for a request that found no leader. If a Raft server has reported a lost quorum, the error
// says so. A host without a Raft server cannot find that out by itself.
func (d *dispatcher) noLeaderError(lostQuorum *api.Quorum) error {
	if lostQuorum != nil {
		return lostQuorum.Refusal()
	}
	return d.noLeader()
}

// awaitLeader pauses before a request looks for the leader again, and returns false if ctx ends. The pause grows with the
// number of waiting requests, to cap the total retry rate. That number can be large: when a leader steps down, the long
// polls of all hosts end up here.
func (d *dispatcher) awaitLeader(ctx context.Context) bool {
	defer d.waiting.Add(-1)
	return sleep.For(ctx, max(leaderRetry, time.Duration(d.waiting.Add(1))*leaderRetryPerRequest))
}

// tryLeader makes one attempt to have the leader handle the request, and reports whether a response was written. The second
// result is non-nil if some host has answered that the mesh has lost its quorum.
func (d *dispatcher) tryLeader(w http.ResponseWriter, r *http.Request, body []byte, hops int, op control.Bound) (done bool, lostQuorum *api.Quorum) {
	if node := d.raft.Node(); node != nil && node.Status().Leader {
		if node.State().IsBootstrapping() {
			return false, nil
		}
		v, err := d.call(op, r, body)
		var moved *consensus.NotLeaderError
		if errors.As(err, &moved) {
			return false, nil // nothing was proposed: look for the new leader
		}
		d.respond(w, r, v, err)
		return true, nil
	}

	if hops >= maxHops {
		wire.WriteError(w, d.noLeader())
		return true, nil
	}

	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	answered := func() {}
	if isRepeatable(r) {
		answered = d.raft.OnLeaderChange(cancel) // start watching before choosing the addresses, so that no election is missed
		defer answered()
	}

	addrs := d.router.LeaderAddrs()
	if hops == 0 { // the leader may be cut off from this host alone: other voters forward
		addrs = d.router.VoterAddrs()
	}
	for _, addr := range addrs {
		if ctx.Err() != nil {
			return false, nil // a new leader was elected: ask it first
		}
		resp, err := d.forwardTo(ctx, r, body, addr, hops+1)
		if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.Quorum != nil {
			lostQuorum = refusal.Quorum
		} else if err != nil {
			wire.WriteError(w, err)
			return true, nil
		}
		if resp != nil {
			answered()
			copyResponse(w, resp)
			return true, nil
		}
	}
	return false, lostQuorum
}

// isRepeatable reports whether r is a read or has an idempotency key.
func isRepeatable(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Header.Get(wire.HeaderRequest) != ""
}

// forwardTo forwards the request to the agent at addr and returns its response. A result of nil, nil means that the caller
// can safely try another host, because this one is unreachable or knows no leader. The same is true of an api.Error that
// reports a lost quorum.
func (d *dispatcher) forwardTo(ctx context.Context, r *http.Request, body []byte, addr string, hops int) (*http.Response, error) {
	req, err := newForwardedRequest(r, body, addr, hops)
	if err != nil {
		return nil, err
	}
	resp, err := d.transportFor(r).RoundTrip(req.WithContext(ctx))
	if err == nil && resp.Header.Get(wire.HeaderLeaderless) != "" { // the host answered without a leader, so leave the leader hint unchanged
		return resp, nil
	}
	if err == nil && resp.StatusCode != http.StatusServiceUnavailable {
		d.router.Hint.Set(addr)
		return resp, nil
	}

	d.router.Hint.MarkNotLeader(addr)
	switch {
	case err == nil:
		defer resp.Body.Close()
		var refusal api.Error
		if json.NewDecoder(io.LimitReader(resp.Body, wire.MaxBody)).Decode(&refusal) == nil && refusal.Quorum != nil {
			return nil, &refusal
		}
		return nil, nil
	case isRepeatable(r), isDialError(err):
		return nil, nil
	default:
		return nil, api.Errorf(api.CodeUnknown, "%s at the leader %s: %v: it may or may not have happened; look before you try again", r.URL.Path, addr, err)
	}
}

// transportFor returns the transport that forwards r. The whole state of a mesh must not delay the reports of this host.
func (d *dispatcher) transportFor(r *http.Request) *http.Transport {
	if r.URL.Path == "/v1/restore" || r.URL.Path == "/v1/snapshot" {
		return d.connections.Untimed
	}
	return d.connections.HTTP
}

// copyResponse copies another agent's response to w.
func copyResponse(w http.ResponseWriter, resp *http.Response) {
	defer resp.Body.Close()
	for _, k := range []string{"Content-Type", wire.HeaderHost, wire.HeaderLeaderless, wire.HeaderCursor} {
		if v := resp.Header.Get(k); v != "" {
			w.Header().Set(k, v)
		}
	}
	w.WriteHeader(resp.StatusCode)
	io.Copy(w, resp.Body) //nolint:errcheck // the client has gone, or sees a short answer
}

func newForwardedRequest(r *http.Request, body []byte, addr string, hops int) (*http.Request, error) {
	u := *r.URL
	u.Scheme, u.Host = "https", addr
	req, err := http.NewRequestWithContext(r.Context(), r.Method, u.String(), bodyReaderOrNil(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set(wire.HeaderHops, strconv.Itoa(hops))
	setCallerHeaders(req.Header, callerOf(r))
	if id := r.Header.Get(wire.HeaderRequest); id != "" {
		req.Header.Set(wire.HeaderRequest, id)
	}
	return req, nil
}

// withHeader is a response that has headers besides its JSON value.
type withHeader struct {
	value  any
	header http.Header
}

// respond sends v or err.
func (d *dispatcher) respond(w http.ResponseWriter, r *http.Request, v any, err error) {
	if h, ok := v.(withHeader); ok && err == nil {
		maps.Copy(w.Header(), h.header)
		v = h.value
	}
	switch _, empty := v.(control.None); {
	case err == nil && empty:
		w.WriteHeader(http.StatusNoContent)
	case err == nil:
		wire.WriteJSON(w, http.StatusOK, v)
	default:
		err = preferDeniedError(r, mesh.APIError(err))
		if api.CodeOf(err) == api.CodeInternal && r.Context().Err() == nil {
			d.log.Log(r.Context(), slog.LevelWarn, "request failed", "method", r.Method, "path", r.URL.Path, "error", err)
		}
		wire.WriteError(w, err)
	}
}

// preferDeniedError returns the reason if the caller of a read has lost its rights during the request, and otherwise err. A write
// always keeps err, which says whether the write may have happened.
func preferDeniedError(r *http.Request, err error) error {
	if why := context.Cause(r.Context()); r.Method == http.MethodGet && api.CodeOf(why) == api.CodeDenied {
		return why
	}
	return err
}

func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

func bodyReaderOrNil(b []byte) io.Reader {
	if len(b) == 0 {
		return nil
	}
	return bytes.NewReader(b)
}

// onHostInPath serves an operation on the host that the path names, and forwards the request if that is another host.
func (d *dispatcher) onHostInPath(op control.Bound) route {
	return route{op.Permission, func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("host") == d.self.Name {
			d.onThisHost(op).serve(w, r)
		} else if err := d.forwardToHost(w, r, r.PathValue("host")); err != nil {
			wire.WriteError(w, err)
		}
	}}
}

func (d *dispatcher) forwardToHost(w http.ResponseWriter, r *http.Request, name string) error {
	m, known := mesh.ByName(d.pool.Members())[name]
	switch {
	case callerOf(r).Hops > 0:
		return api.Errorf(api.CodeRejected, "ask host %s: host %s has its address now", clip.Text(name), d.self.Name)
	case !known:
		return api.Errorf(api.CodeNotFound, "find host %q: gossip does not know it (ganglion hosts)", clip.Text(name))
	}

	req, err := newForwardedRequest(r, nil, m.Tags[mesh.TagMesh], 1)
	if err != nil {
		return err
	}
	resp, err := d.connections.TransportFor(m).RoundTrip(req)
	if err != nil {
		return fmt.Errorf("ask host %s: %w", name, err)
	}
	copyResponse(w, resp)
	return nil
}
