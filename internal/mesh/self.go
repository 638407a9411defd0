package mesh

import (
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// Self identifies this host in its mesh. Only the IP address changes while the agent
// runs.
type Self struct {
	Name     string
	Identity *trust.Identity
	Life     string // a random id of this run of the agent
	Port     int    // the mesh port
	// Clock returns the id of this boot of the kernel and the time since that boot.
	Clock func() (boot string, up time.Duration)

	mu        sync.Mutex
	ip        string
	knownIP   string        // the address at which a leader last heard from this host; empty if none has
	ipChanged chan struct{} // nil until Moved is called
}

// ID returns the id of this host, which follows from its key.
func (s *Self) ID() string { return s.Identity.Credentials().HostID }

// MeshID returns the id of the mesh.
func (s *Self) MeshID() string { return s.Identity.Peer().MeshID }

// MeshName returns the name of the mesh.
func (s *Self) MeshName() string { return s.Identity.Credentials().MeshName }

// Uptime returns the time on the boot clock.
func (s *Self) Uptime() time.Duration {
	_, up := s.Clock()
	return up
}

// Addr returns the address at which other hosts reach the mesh port.
func (s *Self) Addr() string { return net.JoinHostPort(s.IP(), strconv.Itoa(s.Port)) }

// IP returns the advertised IP address.
func (s *Self) IP() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ip
}

// SetIP changes the advertised IP address.
func (s *Self) SetIP(ip string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ip = ip
	if s.ipChanged != nil {
		close(s.ipChanged)
		s.ipChanged = nil
	}
}

// IPChanged returns a channel that is closed when the advertised IP address next changes. To miss no change, get the channel
// before reading the address.
func (s *Self) IPChanged() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ipChanged == nil {
		s.ipChanged = make(chan struct{})
	}
	return s.ipChanged
}

// SetKnownIP sets the address at which a leader last heard from this host, and reports whether that has changed.
func (s *Self) SetKnownIP(ip string) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed, s.knownIP = s.knownIP != ip, ip
	return changed
}

// FormerIP returns the earlier address of this host, as long as no leader has heard from it at its new one. Otherwise it
// returns "".
func (s *Self) FormerIP() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.knownIP == s.ip {
		return ""
	}
	return s.knownIP
}
