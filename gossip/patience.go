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
)

// DialAddressTimeout opens a stream, with later deadlines if this host lacks CPU time.
//
// memberlist's timeouts are fixed, but it suspects a host only after a last probe over TCP has
// failed. So this keeps a starved host from raising false suspicions, whose gossip and refutations
// would starve the mesh further.
func (s *seam) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	extra := time.Duration(s.slowdown()-1) * patienceStep
	if extra == 0 {
		return s.NodeAwareTransport.DialAddressTimeout(a, min(timeout, dialMax))
	}
	conn, err := s.NodeAwareTransport.DialAddressTimeout(a, dialMax+extra)
	if err != nil {
		return nil, err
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
