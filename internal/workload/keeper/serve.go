//go:build linux

package keeper

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// server serves the control socket through which the agent talks to this process. It forwards each request to the main loop,
// and broadcasts the loop's status changes to watching clients.
type server struct {
	l     *net.UnixListener
	calls chan loopCall
	conns sync.WaitGroup
	slots chan struct{} // semaphore that limits the number of connections

	mu       sync.Mutex
	last     Status
	watchers map[chan Status]bool // one channel for each watcher, which buffers its newest unsent status
}

// loopCall carries a client's request to the main loop, with a channel for the reply.
type loopCall struct {
	req   request
	reply chan reply // buffered, so that the loop never blocks on it
}

// newServer returns a server for the listening socket that this process inherited at launch.
func newServer(f *os.File) (*server, error) {
	l, err := net.FileListener(f)
	if err != nil {
		return nil, fmt.Errorf("standard input is not a listening socket: %w; a keeper is started by a driver", err)
	}
	ul, ok := l.(*net.UnixListener)
	if !ok {
		l.Close()
		return nil, errors.New("standard input is not a unix socket; a keeper is started by a driver")
	}
	ul.SetUnlinkOnClose(false)
	return &server{
		l: ul, calls: make(chan loopCall), slots: make(chan struct{}, maxConns),
		watchers: map[chan Status]bool{},
	}, nil
}

// serve accepts connections until the server is closed.
func (s *server) serve(end <-chan struct{}) {
	for {
		conn, err := s.l.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			select { // out of descriptors or memory: try again, not at once
			case <-time.After(100 * time.Millisecond):
				continue
			case <-end:
				return
			}
		}
		select {
		case s.slots <- struct{}{}:
			s.conns.Go(func() {
				defer func() { conn.Close(); <-s.slots }()
				s.handle(conn, end)
			})
		default:
			conn.Close()
		}
	}
}

// close ends all connections once their pending replies are written.
func (s *server) close() {
	s.l.Close()
	s.mu.Lock()
	for w := range s.watchers {
		close(w)
		delete(s.watchers, w)
	}
	s.watchers = nil
	s.mu.Unlock()
	s.conns.Wait()
}

// publish sends a status to all watchers without blocking. A slow watcher misses
// intermediate states.
func (s *server) publish(st Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = st
	for w := range s.watchers {
		select {
		case <-w:
		default:
		}
		w <- st
	}
}

// peerIsAuthorized reports whether the connecting process runs as root or as the same user as this process. The agent always
// does. The permissions of the socket's directory enforce the same rule; this check is a second defence in case they were
// loosened.
func peerIsAuthorized(conn *net.UnixConn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	var cred *unix.Ucred
	var cerr error
	if err := raw.Control(func(fd uintptr) {
		cred, cerr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil || cerr != nil {
		return false
	}
	return cred.Uid == 0 || int(cred.Uid) == os.Geteuid()
}

func (s *server) handle(conn *net.UnixConn, end <-chan struct{}) {
	if !peerIsAuthorized(conn) {
		return
	}
	_ = conn.SetReadDeadline(time.Now().Add(ioTimeout))
	lines := newLineScanner(conn, maxRequestBytes)
	req, err := readRequest(lines)
	if err != nil {
		_ = writeLine(conn, reply{Err: err.Error()})
		return
	}
	if req.Op == opWatch {
		s.watch(conn, req.Format, lines, end)
		return
	}
	if r, ok := s.forwardToMainLoop(req, end); ok {
		r.Format = req.Format
		_ = writeLine(conn, r)
	}
}

// forwardToMainLoop passes a request to the main loop and waits for the reply. If the loop has ended, the reply carries an
// error.
func (s *server) forwardToMainLoop(req request, end <-chan struct{}) (reply, bool) {
	c := loopCall{req, make(chan reply, 1)}
	select {
	case s.calls <- c:
		return <-c.reply, true
	case <-end:
		s.mu.Lock()
		defer s.mu.Unlock()
		return reply{Status: s.last, Err: "the keeper has ended"}, true
	}
}

// watch streams the status to a client, once at the beginning and then at each change. On the same connection, the agent may
// ask to cancel a pending restart of the copy, in order to restart the copy itself.
func (s *server) watch(conn *net.UnixConn, format int, lines *bufio.Scanner, end <-chan struct{}) {
	w := make(chan Status, 1)
	s.mu.Lock()
	w <- s.last
	if s.watchers == nil { // the server is shutting down: send only the final status
		close(w)
	} else {
		s.watchers[w] = true
	}
	s.mu.Unlock()

	_ = conn.SetReadDeadline(time.Time{})
	gone := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		defer close(gone)
		for {
			req, err := readRequest(lines)
			if err != nil {
				return
			}
			if req.Op == opCancelRestart {
				s.forwardToMainLoop(req, end)
			}
		}
	})

	s.sendStatuses(conn, format, w, gone)
	s.mu.Lock()
	delete(s.watchers, w)
	s.mu.Unlock()
	conn.Close()
	reader.Wait()
}

func (s *server) sendStatuses(conn *net.UnixConn, format int, w chan Status, gone chan struct{}) {
	for {
		select {
		case st, ok := <-w:
			if !ok || writeLine(conn, reply{Format: format, Status: st}) != nil {
				return
			}
		case <-gone:
			return
		}
	}
}

func newLineScanner(conn net.Conn, limit int) *bufio.Scanner {
	sc := bufio.NewScanner(conn)
	sc.Buffer(make([]byte, 0, 512), limit)
	return sc
}

func readRequest(lines *bufio.Scanner) (req request, err error) {
	if !lines.Scan() {
		if err = lines.Err(); err == nil {
			err = errors.New("no request")
		}
		return req, err
	}
	// Unknown fields are ignored. A newer agent may send them, but within one protocol version new fields are always
	// optional.
	if err := json.Unmarshal(lines.Bytes(), &req); err != nil {
		return req, fmt.Errorf("request: %w", err)
	}
	if req.Format > wireFormat {
		return req, fmt.Errorf("request of format %d: this keeper knows formats up to %d", req.Format, wireFormat)
	}
	return req, nil
}

// writeLine writes v as one line of JSON, with a timeout.
func writeLine(conn net.Conn, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_ = conn.SetWriteDeadline(time.Now().Add(ioTimeout))
	_, err = conn.Write(append(b, '\n'))
	return err
}
