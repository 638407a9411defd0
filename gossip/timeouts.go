package gossip

import (
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// maxDialTimeout bounds how long a join or a probe waits for a host that never answers.
	maxDialTimeout = 3 * time.Second
	// extraTimeoutPerSlowdown extends the timeouts of a TCP stream while this host lacks CPU time. It is multiplied by
	// Config.Slowdown minus 1.
	extraTimeoutPerSlowdown = 2 * time.Second
	// In a large mesh, a stream gets at least largeMeshDialTimeout to connect, and largeMeshExtraTimeout more for its
	// answer.
	largeMeshDialTimeout  = time.Second
	largeMeshExtraTimeout = 10 * time.Second
)

// DialAddressTimeout opens a stream, with later deadlines if this host lacks CPU time or the mesh is large.
//
// The purpose is to avoid suspecting hosts that are only slow. Each false suspicion causes more gossip: thousands of packets
// in a large mesh. memberlist suspects a host only after a final TCP probe has failed. Its timeouts cannot be reconfigured
// while it runs, so they are extended here, on the connection.
func (t *hookedTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	extra := time.Duration(t.slowdown()-1) * extraTimeoutPerSlowdown
	if timeout = min(timeout, maxDialTimeout); extra > 0 {
		timeout = maxDialTimeout + extra
	}
	if t.hosts() > SmallMesh {
		timeout, extra = max(timeout, largeMeshDialTimeout), max(extra, largeMeshExtraTimeout)
	}
	conn, err := t.NodeAwareTransport.DialAddressTimeout(a, timeout)
	if err != nil || extra == 0 {
		return conn, err
	}
	return extendedDeadlineConn{conn, extra}, nil
}

type extendedDeadlineConn struct {
	net.Conn
	extra time.Duration
}

// SetDeadline sets the deadline to t plus the extra time, or to now plus the extra time if t has passed.
func (c extendedDeadlineConn) SetDeadline(t time.Time) error {
	return c.Conn.SetDeadline(time.Now().Add(max(time.Until(t), 0) + c.extra))
}
