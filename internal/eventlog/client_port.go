package eventlog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// handshakeTimeout is how long a client may take to send its first byte and to finish TLS.
	handshakeTimeout = 5 * time.Second
	// tlsHandshakeRecord is the first byte of a client that begins TLS.
	tlsHandshakeRecord = 0x16
	// copyBufferSize is small, because a voter has several connections from each host.
	copyBufferSize = 4 << 10
)

// caller is the origin of a client connection. nats-server sees only a pipe.
type caller struct {
	inProcess bool
	addr      *net.TCPAddr                        // nil if inProcess is set
	tls       atomic.Pointer[tls.ConnectionState] // nil for plain text
	seesText  atomic.Bool                         // clientAuth has admitted the client to the free text of events
}

// openClientPort serves the port for NATS clients, until closePort is called. The port is ours, and not nats-server's, because
// some clients get the events without their free text: nats-server sends the same bytes to all subscribers and consumers.
func (s *Server) openClientPort(ctx context.Context, ns *server.Server) (closePort func(), err error) {
	config := net.ListenConfig{KeepAlive: -1} // nats-server pings its clients
	l, err := config.Listen(context.WithoutCancel(ctx), "tcp", net.JoinHostPort(s.cfg.Host, strconv.Itoa(s.cfg.Port)))
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.addr = l.Addr().(*net.TCPAddr)
	s.mu.Unlock()

	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if client, err := l.Accept(); err == nil {
				running.Go(func() { s.serveClient(ctx, ns, client) })
			} else { // the port was closed, or file descriptors are short
				sleep.For(ctx, 100*time.Millisecond)
			}
		}
	})
	return func() {
		cancel()
		l.Close()
		running.Wait()
	}, nil
}

// serveClient passes the traffic between one client and nats-server, until either of them or ctx ends.
func (s *Server) serveClient(ctx context.Context, ns *server.Server, socket net.Conn) {
	defer socket.Close()
	from := &caller{addr: socket.RemoteAddr().(*net.TCPAddr)}
	pipe, info, err := s.connect(ns, from)
	if err != nil {
		return // the server is shutting down
	}
	defer pipe.Close()
	defer context.AfterFunc(ctx, func() { socket.Close(); pipe.Close() })()

	client, err := s.greet(socket, info, from)
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) { // not a probe of the port
			s.cfg.Logger.Warn("events: the handshake with a NATS client has failed", "from", from.addr, "err", fmt.Sprintf("%.300s", err))
		}
		return
	}

	// The socket closes only after the client has got the server's last message, such as the reason for a refusal.
	var toClient sync.WaitGroup
	defer toClient.Wait()
	toClient.Go(func() {
		defer socket.Close()
		defer pipe.Close()
		_ = copyToClient(timedWriter{client}, pipe, &from.seesText) // any error ends the connection
	})
	defer pipe.Close()
	if from.tls.Load() == nil {
		_ = s.cfg.copyFromAnonymous(pipe, client)
	} else {
		_, _ = io.CopyBuffer(pipe, client, make([]byte, copyBufferSize))
	}
}

// greet sends the server's INFO to a client, and does the TLS handshake if the client begins one.
func (s *Server) greet(socket net.Conn, info server.Info, from *caller) (net.Conn, error) {
	config, local := cmp.Or(s.cfg.ClientPortTLS, s.cfg.TLS), socket.LocalAddr().(*net.TCPAddr)
	info.Host, info.Port, info.ClientIP = local.IP.String(), local.Port, from.addr.IP.String()
	info.TLSAvailable, info.TLSVerify = config != nil, config != nil

	_ = socket.SetDeadline(time.Now().Add(handshakeTimeout)) // fails only if the socket is closed
	if _, err := socket.Write(infoLine(info)); err != nil {
		return nil, err
	}
	first := make([]byte, 1)
	if _, err := io.ReadFull(socket, first); err != nil {
		return nil, err
	}

	var client net.Conn = &prefixedConn{socket, io.MultiReader(bytes.NewReader(first), socket)}
	if config != nil && first[0] == tlsHandshakeRecord {
		secured := tls.Server(client, config)
		if err := secured.Handshake(); err != nil {
			return nil, err
		}
		from.tls.Store(new(secured.ConnectionState()))
		client = secured
	}
	return client, socket.SetDeadline(time.Time{})
}

// connect opens a connection to nats-server for a caller, and reads the server's INFO. clientAuth refuses any connection that
// was opened in another way, or has been closed.
func (s *Server) connect(ns *server.Server, from *caller) (net.Conn, server.Info, error) {
	var info server.Info
	pipe, err := ns.InProcessConn()
	if err != nil {
		return nil, info, err
	}
	line, err := bufio.NewReaderSize(pipe, 512).ReadBytes('\n') // reads nothing beyond the line, which is a write of its own
	if err == nil {
		err = json.Unmarshal(bytes.TrimPrefix(line, []byte("INFO ")), &info)
	}
	if err != nil {
		pipe.Close()
		return nil, info, fmt.Errorf("read the server's greeting: %w", err)
	}
	s.callers.Store(info.CID, from)
	return &callerConn{pipe, &s.callers, info.CID}, info, nil
}

func infoLine(info server.Info) []byte {
	text, _ := json.Marshal(info) // cannot fail: it was decoded from JSON
	return fmt.Appendf(nil, "INFO %s\r\n", text)
}

// callerConn is a connection to nats-server that forgets its caller when it closes.
type callerConn struct {
	net.Conn
	callers *sync.Map
	id      uint64
}

func (c *callerConn) Close() error {
	c.callers.Delete(c.id)
	return c.Conn.Close()
}

// prefixedConn is a connection whose reader begins with bytes that were read ahead.
type prefixedConn struct {
	net.Conn
	reader io.Reader
}

func (c *prefixedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

// timedWriter fails a write that the client does not take within writeDeadline.
type timedWriter struct{ client net.Conn }

func (w timedWriter) Write(b []byte) (int, error) {
	_ = w.client.SetWriteDeadline(time.Now().Add(writeDeadline)) // fails only if the write fails too
	return w.client.Write(b)
}
