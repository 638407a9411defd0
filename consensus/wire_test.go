package consensus

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// wires is a network of byte streams in memory. Under it raft uses its own network
// transport, with the deadlines of real calls, in virtual time.
type wires struct {
	mu    sync.Mutex
	ports map[string]*wirePort
}

// wirePort is the StreamLayer of one server.
type wirePort struct {
	of     *wires
	addr   string
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
	rate   int                           // bytes a second on each connection that it dials; 0: no limit
	hung   atomic.Pointer[chan struct{}] // its process answers nothing until this is closed
}

func (w *wires) listen(addr string) *wirePort {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := &wirePort{of: w, addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
	w.ports[addr] = p
	return p
}

// hang makes the process of p answer nothing until the function that it returns is called.
func (p *wirePort) hang() (resume func()) {
	until := make(chan struct{})
	p.hung.Store(&until)
	return sync.OnceFunc(func() { close(until) })
}

func (p *wirePort) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return &wire{Conn: c, port: p}, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *wirePort) Close() error   { p.once.Do(func() { close(p.closed) }); return nil }
func (p *wirePort) Addr() net.Addr { return &net.UnixAddr{Name: p.addr} }

func (p *wirePort) Dial(_, addr string, timeout time.Duration) (net.Conn, error) {
	p.of.mu.Lock()
	to := p.of.ports[addr]
	p.of.mu.Unlock()
	if to == nil {
		return nil, fmt.Errorf("dial %s: nobody is there", addr)
	}
	mine, theirs := net.Pipe()
	select {
	case to.conns <- theirs:
		return &wire{Conn: mine, port: p, rate: p.rate}, nil
	case <-to.closed:
	case <-time.After(timeout):
	}
	return nil, fmt.Errorf("dial %s: nobody answers", addr)
}

// wire is one end of a connection.
type wire struct {
	net.Conn
	port *wirePort
	rate int
}

func (c *wire) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if hung := c.port.hung.Load(); hung != nil {
		<-*hung
	}
	return n, err
}

func (c *wire) Write(p []byte) (int, error) {
	if c.rate > 0 {
		time.Sleep(time.Duration(len(p)) * time.Second / time.Duration(c.rate)) // virtual
	}
	return c.Conn.Write(p)
}

// wired makes a rig whose servers reach each other over wires.
func wired(t *testing.T, tune func(*wirePort)) (*rig, map[string]*wirePort) {
	r, net, ports := newRig(t), &wires{ports: map[string]*wirePort{}}, map[string]*wirePort{}
	r.tune = func(c *Config) {
		p := net.listen(c.Addr)
		tune(p)
		ports[c.Addr] = p
		c.Streams, c.Transport = p, nil
	}
	return r, ports
}
