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

	// quickSilenceTimeout applies to the first attempt of a request that another copy can take, and only at its beginning.
	// It leaves time for one keep-alive probe. So a lost packet can repeat a slow request, but only once.
	quickSilenceTimeout = 1150 * time.Millisecond
	quickPeriod         = 2 * time.Second

	// How often a connection is inspected, under each of the three timeouts.
	slowInspectInterval  = 5 * time.Second
	inspectInterval      = 500 * time.Millisecond
	quickInspectInterval = 100 * time.Millisecond
)

var errSilent = errors.New("the host of the copy does not answer")

// deadHostMonitor watches the TCP connections to one copy, and closes them when the copy's host stops acknowledging packets.
type deadHostMonitor struct {
	givenUp atomic.Bool // the routing table no longer lists the copy, or says that its host is down

	mu       sync.Mutex
	open     map[*monitoredConn]struct{}
	watching bool // a timer will call inspect
}

// monitoredConn is a TCP connection to a copy.
type monitoredConn struct {
	*net.TCPConn
	monitor *deadHostMonitor
	pending atomic.Pointer[attempt] // the attempt that awaits its answer, if any
	cut     atomic.Bool             // the monitor has closed the connection because the host was silent

	// monitor.mu guards these fields.
	probing   bool // the kernel sends a keep-alive probe each second
	inspected time.Time
}

// watch starts to monitor c, and returns the connection to use in its place.
func (m *deadHostMonitor) watch(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	s := &monitoredConn{TCPConn: tcp, monitor: m, inspected: time.Now()}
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
	now, next := time.Now(), inspectInterval
	for c := range m.open {
		limit, interval := c.silenceLimit(now)
		if a := c.pending.Load(); a != nil && now.Sub(a.sent) >= inspectInterval/2 {
			next = min(next, interval)
		}
		if now.Sub(c.inspected) < interval {
			continue
		}

		if c.inspected = now; c.isHostSilent(limit) {
			c.cut.Store(true)
			_ = c.SetLinger(0) // discard unsent data, so that a host that comes back does not get the request
			c.TCPConn.Close()
			delete(m.open, c)
		}
	}
	if m.watching = len(m.open) > 0; m.watching {
		time.AfterFunc(next, m.inspect)
	}
}

// silenceLimit returns the timeout that applies to the connection, and how often to inspect it.
func (c *monitoredConn) silenceLimit(now time.Time) (limit, interval time.Duration) {
	a := c.pending.Load()
	switch canFailOver := a != nil && a.canFailOver; {
	case canFailOver && a.first && now.Sub(a.sent) < quickPeriod:
		return quickSilenceTimeout, quickInspectInterval
	case canFailOver, c.monitor.givenUp.Load():
		return shortSilenceTimeout, inspectInterval
	}
	return silenceTimeout, slowInspectInterval
}

// isHostSilent reports whether the copy's host has acknowledged nothing for the time limit. Below silenceTimeout, it makes
// the kernel probe an idle connection every second.
func (c *monitoredConn) isHostSilent(limit time.Duration) bool {
	var info *unix.TCPInfo
	raw, err := c.SyscallConn()
	if err != nil || raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }) != nil || err != nil {
		return false
	}

	quiet := time.Duration(info.Last_ack_recv) * time.Millisecond
	if probe := limit < silenceTimeout; probe != c.probing && quiet >= inspectInterval {
		config := net.KeepAliveConfig{Enable: true}
		if c.probing = probe; probe {
			config.Idle, config.Interval = time.Second, time.Second
		}
		_ = c.SetKeepAliveConfig(config) // after an error, the default probes still detect the silence, only later
	}

	a := c.pending.Load()
	if limit != quickSilenceTimeout || a == nil {
		return quiet >= limit && max(info.Retransmits, info.Probes) >= minUnackedProbes
	}
	// One lost probe must not cost a sticky client its session.
	unanswered := info.Retransmits >= minUnackedProbes-1 || info.Probes > 0 && !a.pinned
	return unanswered && quiet >= limit+2*time.Duration(info.Rtt)*time.Microsecond
}

func (c *monitoredConn) Close() error {
	c.monitor.mu.Lock()
	delete(c.monitor.open, c)
	c.monitor.mu.Unlock()
	return c.TCPConn.Close()
}
