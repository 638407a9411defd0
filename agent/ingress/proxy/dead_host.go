package proxy

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Timeouts for detecting that a copy's host has gone silent. The kernel of a live host acknowledges data and keep-alive
// probes however busy the copy is, so only missing acknowledgements end a connection. TCP_USER_TIMEOUT is not used, because
// it would also end a connection whose window is full.
const (
	silenceTimeout = 30 * time.Second
	// shortSilenceTimeout applies if the mesh has given up on the copy, or another copy can take the request.
	shortSilenceTimeout = 2 * time.Second
	// minUnackedProbes is how many retransmissions or probes must be unacknowledged before a host counts as silent. The last
	// one may still be on its way.
	minUnackedProbes = 3

	inspectInterval  = 500 * time.Millisecond
	slowInspectTicks = 10 // connections not subject to shortSilenceTimeout are checked only every 10th tick
)

var errSilent = errors.New("the host of the copy does not answer")

// deadHostMonitor watches the TCP connections to one copy, and closes them when the copy's host stops acknowledging packets.
type deadHostMonitor struct {
	givenUp atomic.Bool // the routing table no longer lists the copy, or says that its host is down

	mu       sync.Mutex
	open     map[*monitoredConn]struct{}
	watching bool // a timer will call inspect
	turn     int
}

// monitoredConn is a TCP connection to a copy.
type monitoredConn struct {
	*net.TCPConn
	monitor     *deadHostMonitor
	canFailOver atomic.Bool // another copy could take the pending request, so the short timeout applies
	cut         atomic.Bool // the monitor has closed the connection because the host was silent
	probing     bool        // the kernel sends a keep-alive probe each second; guarded by monitor.mu
}

// watch starts to monitor c, and returns the connection to use in its place.
func (m *deadHostMonitor) watch(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	s := &monitoredConn{TCPConn: tcp, monitor: m}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.watching {
		m.open, m.watching = map[*monitoredConn]struct{}{}, true
		time.AfterFunc(inspectInterval, m.inspect)
	}
	m.open[s] = struct{}{}
	return s
}

func (m *deadHostMonitor) inspect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.turn++
	for s := range m.open {
		if useShortTimeout := m.givenUp.Load() || s.canFailOver.Load(); (useShortTimeout || m.turn%slowInspectTicks == 0) && s.isHostSilent(useShortTimeout) {
			s.cut.Store(true)
			_ = s.SetLinger(0) // discard unsent data, so that a host that comes back does not get the request
			s.TCPConn.Close()
			delete(m.open, s)
		}
	}
	if m.watching = len(m.open) > 0; m.watching {
		time.AfterFunc(inspectInterval, m.inspect)
	}
}

// isHostSilent reports whether the copy's host has acknowledged nothing for silenceTimeout. With useShortTimeout, the limit
// is shortSilenceTimeout, and the kernel probes an idle connection every second.
func (c *monitoredConn) isHostSilent(useShortTimeout bool) bool {
	var info *unix.TCPInfo
	raw, err := c.SyscallConn()
	if err != nil || raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }) != nil || err != nil {
		return false
	}
	quiet := time.Duration(info.Last_ack_recv) * time.Millisecond
	limit, probes := silenceTimeout, net.KeepAliveConfig{Enable: true}
	if useShortTimeout {
		limit, probes.Idle, probes.Interval = shortSilenceTimeout, time.Second, time.Second
	}
	if useShortTimeout != c.probing && quiet >= inspectInterval {
		c.probing = useShortTimeout
		_ = c.SetKeepAliveConfig(probes) // after an error, the default probes still detect the silence, only later
	}
	return quiet >= limit && max(info.Retransmits, info.Probes) >= minUnackedProbes
}

func (c *monitoredConn) Close() error {
	c.monitor.mu.Lock()
	delete(c.monitor.open, c)
	c.monitor.mu.Unlock()
	return c.TCPConn.Close()
}
