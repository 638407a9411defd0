package gossip

import (
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// dialMax bounds how long a join or a probe waits for a host that never answers.
	dialMax = 3 * time.Second
	// patienceStep is how much longer a stream may take for each step of this host's slowdown.
	patienceStep = 2 * time.Second
	// In a large mesh, a stream may take largeDial to connect, and largePatience longer to be answered.
	largeDial     = time.Second
	largePatience = 10 * time.Second
)

// DialAddressTimeout opens a stream, with later deadlines if this host lacks CPU time or the mesh is large.
//
// memberlist's timeouts are fixed, but it suspects a host only after a last probe over TCP has
// failed. So this keeps a starved host from raising false suspicions, whose gossip and refutations
// would starve the mesh further. In a large mesh each suspicion costs thousands of packets, so every
// host waits for a peer whose kernel has accepted the connection: that peer is late, and not lost.
func (s *seam) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	extra := time.Duration(s.slowdown()-1) * patienceStep
	if timeout = min(timeout, dialMax); extra > 0 {
		timeout = dialMax + extra
	}
	if s.hosts() > SmallMesh {
		timeout, extra = max(timeout, largeDial), max(extra, largePatience)
	}
	conn, err := s.NodeAwareTransport.DialAddressTimeout(a, timeout)
	if err != nil || extra == 0 {
		return conn, err
	}
	return patientConn{conn, extra}, nil
}

type patientConn struct {
	net.Conn
	extra time.Duration
}

// SetDeadline sets a deadline extra after t, or after now if t has passed.
func (c patientConn) SetDeadline(t time.Time) error {
	return c.Conn.SetDeadline(time.Now().Add(max(time.Until(t), 0) + c.extra))
}
