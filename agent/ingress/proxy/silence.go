package proxy

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel of a live host acknowledges data and probes, however busy the copy is. So only missing
// acknowledgements end a connection. TCP_USER_TIMEOUT would also end one whose window is full.
const (
	silenceTime = 30 * time.Second
	// briefSilence is enough if the mesh has given the copy up, or another can take the request.
	briefSilence = 2 * time.Second
	// unanswered is how many retransmissions or probes make a silence. The last may be on its way.
	unanswered = 3

	watchEvery = 500 * time.Millisecond
	calmTurns  = 10 // a connection with silenceTime is inspected once in so many turns
)

var errSilent = errors.New("the host of the copy does not answer")

// sockets ends the connections to one copy when its host falls silent.
type sockets struct {
	givenUp atomic.Bool // the table lacks the copy, or says that its host is down

	mu       sync.Mutex
	open     map[*socket]struct{}
	watching bool // a timer will call inspect
	turn     int
}

// socket is a TCP connection to a copy.
type socket struct {
	*net.TCPConn
	of        *sockets
	impatient atomic.Bool // another copy can take the request that waits
	cut       atomic.Bool // for its silence
	probing   bool        // the kernel sends a probe each second; guarded by of.mu
}

// watch returns the connection to use in place of c.
func (ss *sockets) watch(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	s := &socket{TCPConn: tcp, of: ss}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if !ss.watching {
		ss.open, ss.watching = map[*socket]struct{}{}, true
		time.AfterFunc(watchEvery, ss.inspect)
	}
	ss.open[s] = struct{}{}
	return s
}

func (ss *sockets) inspect() {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.turn++
	for s := range ss.open {
		if brief := ss.givenUp.Load() || s.impatient.Load(); (brief || ss.turn%calmTurns == 0) && s.silent(brief) {
			s.cut.Store(true)
			_ = s.SetLinger(0) // a host that returns must not get the rest of the request
			s.TCPConn.Close()
			delete(ss.open, s)
		}
	}
	if ss.watching = len(ss.open) > 0; ss.watching {
		time.AfterFunc(watchEvery, ss.inspect)
	}
}

// silent reports whether the host has not answered for briefSilence, or else for silenceTime. With
// brief it makes the kernel probe a quiet connection.
func (s *socket) silent(brief bool) bool {
	var info *unix.TCPInfo
	raw, err := s.SyscallConn()
	if err != nil || raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }) != nil || err != nil {
		return false
	}
	quiet := time.Duration(info.Last_ack_recv) * time.Millisecond
	limit, probes := silenceTime, net.KeepAliveConfig{Enable: true}
	if brief {
		limit, probes.Idle, probes.Interval = briefSilence, time.Second, time.Second
	}
	if brief != s.probing && quiet >= watchEvery {
		s.probing = brief
		_ = s.SetKeepAliveConfig(probes) // the usual probes find the silence later
	}
	return quiet >= limit && max(info.Retransmits, info.Probes) >= unanswered
}

func (s *socket) Close() error {
	s.of.mu.Lock()
	delete(s.of.open, s)
	s.of.mu.Unlock()
	return s.TCPConn.Close()
}
