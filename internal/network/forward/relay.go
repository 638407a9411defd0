package forward

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	dialTimeout = time.Second
	// dialAllTimeout bounds the attempts for one client connection.
	dialAllTimeout = 30 * time.Second
	// keepAlive is the TCP keep-alive period. It ends a connection to a vanished host within about 15 seconds.
	keepAlive   = 5 * time.Second
	udpIdle     = 30 * time.Second
	maxUDPFlows = 4096 // maximum number of concurrent UDP flows per relay
	maxDatagram = 64 << 10
)

// relay listens on one route's address, and passes its TCP connections and UDP datagrams on to the backends.
type relay struct {
	tcp    *net.TCPListener // nil if the route has no TCP
	udp    *net.UDPConn     // nil if the route has no UDP
	active *sync.WaitGroup
	ctx    context.Context
	cancel context.CancelFunc

	mu        sync.Mutex
	backends  []netip.AddrPort
	exclusive bool
	watching  bool                            // abortSilentConns runs
	conns     map[*net.TCPConn]func()         // open connections to backends, each with the function that aborts it
	flows     map[netip.AddrPort]*net.UDPConn // socket to a backend, by client address
}

func openRelay(route Route, active *sync.WaitGroup) (_ *relay, err error) {
	r := &relay{active: active, backends: route.Backends, exclusive: route.Exclusive, conns: map[*net.TCPConn]func(){}, flows: map[netip.AddrPort]*net.UDPConn{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	if route.TCP {
		if r.tcp, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(route.Listen)); err == nil {
			active.Go(r.acceptTCP)
		}
	}
	if route.UDP && err == nil {
		if r.udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(route.Listen)); err == nil {
			active.Go(r.readUDP)
		}
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

// close ends the listeners and all connections.
func (r *relay) close() {
	r.cancel()
	if r.tcp != nil {
		r.tcp.Close()
	}
	if r.udp != nil {
		r.udp.Close()
	}
	r.setBackends(Route{Exclusive: true})
}

// setBackends switches to the backends of route, and ends the UDP flows to former backends. It aborts their TCP connections
// only if route.Exclusive is set.
func (r *relay) setBackends(route Route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.backends, r.exclusive = route.Backends, route.Exclusive
	for conn := range r.conns {
		r.abortIfBackendRemoved(conn)
	}
	for client, flow := range r.flows {
		if !slices.Contains(r.backends, flow.RemoteAddr().(*net.UDPAddr).AddrPort()) {
			flow.Close()
			delete(r.flows, client)
		}
	}
}

// abortIfBackendRemoved resets a connection if its backend was removed and the route does not let such connections drain.
// The caller holds r.mu.
func (r *relay) abortIfBackendRemoved(conn *net.TCPConn) {
	if r.exclusive && !slices.Contains(r.backends, conn.RemoteAddr().(*net.TCPAddr).AddrPort()) {
		r.conns[conn]()
	}
}

// track registers a backend connection in r.conns until the returned function is called.
func (r *relay) track(conn *net.TCPConn, abort func()) (forget func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns[conn] = abort
	if !r.watching {
		r.watching = true
		r.active.Go(func() { r.abortSilentConns(r.ctx) })
	}
	r.abortIfBackendRemoved(conn) // the route may have changed during the dial
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.conns, conn)
	}
}

// pickBackend returns a random backend that is not in tried, if possible on a host that is not either. It is called with mu held.
func (r *relay) pickBackend(tried []netip.AddrPort) (backend netip.AddrPort, ok bool) {
	for _, i := range rand.Perm(len(r.backends)) {
		candidate := r.backends[i]
		if !slices.ContainsFunc(tried, func(t netip.AddrPort) bool { return t.Addr() == candidate.Addr() }) {
			return candidate, true
		}
		if !ok && !slices.Contains(tried, candidate) {
			backend, ok = candidate, true
		}
	}
	return backend, ok
}

// backOff sleeps briefly, so that a loop does not spin on a persistent error.
func backOff() { <-time.After(50 * time.Millisecond) }

func (r *relay) acceptTCP() {
	for {
		switch client, err := r.tcp.AcceptTCP(); {
		case err == nil:
			r.active.Go(func() { r.serveTCP(client) })
		case errors.Is(err, net.ErrClosed):
			return
		default:
			backOff()
		}
	}
}

func (r *relay) serveTCP(client *net.TCPConn) {
	backend := r.dialTCP()
	if backend == nil {
		resetConn(client)
		return
	}

	abort := func() { resetConn(client); resetConn(backend) }
	defer r.track(backend, abort)()
	pipe := func(to, from *net.TCPConn) {
		if _, err := io.Copy(to, from); err != nil || to.CloseWrite() != nil {
			abort() // a clean close would make a broken stream look complete
		}
	}

	var up sync.WaitGroup
	up.Go(func() { pipe(backend, client) })
	pipe(client, backend)
	up.Wait()
	client.Close()
	backend.Close()
}

func resetConn(c *net.TCPConn) {
	_ = c.SetLinger(0)
	c.Close()
}

// dialTCP connects to one backend after another, and returns nil if none accepts.
func (r *relay) dialTCP() *net.TCPConn {
	dialer := net.Dialer{Timeout: dialTimeout, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: keepAlive, Interval: keepAlive, Count: 2}}
	var tried []netip.AddrPort
	for begun := time.Now(); time.Since(begun) < dialAllTimeout && r.ctx.Err() == nil; {
		r.mu.Lock()
		backend, ok := r.pickBackend(tried)
		r.mu.Unlock()
		if !ok {
			break
		}
		if conn, err := dialer.DialTCP(r.ctx, "tcp", netip.AddrPort{}, backend); err == nil {
			return conn
		}
		tried = append(tried, backend)
	}
	return nil
}

func (r *relay) readUDP() {
	buf := make([]byte, maxDatagram)
	for {
		n, client, err := r.udp.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			backOff()
		} else if flow := r.flowOf(client); flow != nil {
			_ = flow.SetReadDeadline(time.Now().Add(udpIdle))
			_, _ = flow.Write(buf[:n]) // a datagram may be lost
		}
	}
}

// flowOf returns the socket through which a client talks to its backend, or nil.
func (r *relay) flowOf(client netip.AddrPort) *net.UDPConn {
	r.mu.Lock()
	defer r.mu.Unlock()
	if flow, ok := r.flows[client]; ok {
		return flow
	}
	backend, ok := r.pickBackend(nil)
	if !ok || len(r.flows) >= maxUDPFlows {
		return nil
	}
	flow, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(backend))
	if err != nil {
		return nil
	}
	r.flows[client] = flow
	r.active.Go(func() { r.relayUDPReplies(client, flow) })
	return flow
}

// relayUDPReplies passes a backend's datagrams back until the flow is idle, refused or closed.
func (r *relay) relayUDPReplies(client netip.AddrPort, flow *net.UDPConn) {
	buf := make([]byte, maxDatagram)
	for {
		n, err := flow.Read(buf)
		if err != nil {
			break
		}
		_ = flow.SetReadDeadline(time.Now().Add(udpIdle))
		_, _ = r.udp.WriteToUDPAddrPort(buf[:n], client)
	}
	flow.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.flows[client] == flow {
		delete(r.flows, client)
	}
}
