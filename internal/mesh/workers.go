package mesh

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// IsWorker reports whether a member claims in its gossip tags to be a worker. A false claim is caught on connecting: a
// client from Links.ClientForMember checks it against the role in the member's certificate.
func IsWorker(m gossip.Member) bool { return m.Tags[TagWorker] != "" }

// Worker reports whether this host is a worker.
func (s *Self) Worker() bool { return s.Identity.Peer().Role == trust.RoleWorker }

// AuthorizeWorker returns the worker at the other end of a verified connection, and the patterns of the events that it
// may subscribe to.
func (r *Roster) AuthorizeWorker(cs tls.ConnectionState) (host string, allowedEvents []string, ok bool) {
	peer, err := trust.PeerOf(cs)
	if err != nil || peer.Role != trust.RoleWorker || r.WhyNotMember(cs) != "" {
		return "", nil, false
	}
	return peer.Host, SubscribedEventPatterns(r.assignments.Current()), true
}

// SubscribedEventPatterns returns the event patterns that the mesh's declared senses subscribe to. The result is the same on every
// host.
func SubscribedEventPatterns(assigned state.HostAssignments) (patterns []string) {
	for _, s := range assigned.Senses {
		patterns = append(patterns, s.Events...)
	}
	return patterns
}

// ClientForMember returns an API client for the host m. Unlike Client, it also connects to workers. Use it only for requests about that
// host.
func (c *HostConnections) ClientForMember(m gossip.Member) *wire.Client {
	return wire.New("https://"+m.Tags[TagMesh], c.TransportFor(m), m.Tags[TagMesh])
}

// TransportFor returns the HTTP transport for requests to the host m, which may be a worker.
func (c *HostConnections) TransportFor(m gossip.Member) http.RoundTripper {
	if IsWorker(m) {
		return workerRoundTripper{c.workers, m}
	}
	return c.HTTP
}

// BulkTransportFor is like TransportFor, for large transfers that are not urgent.
func (c *HostConnections) BulkTransportFor(m gossip.Member) http.RoundTripper {
	if IsWorker(m) {
		return workerRoundTripper{c.workersBulk, m}
	}
	return c.Bulk
}

// workerRoundTripper sends requests to one worker. http.Transport pools connections by URL host, so this type replaces that
// part of the URL with the worker's encoded name, address and ID. A connection to one worker is thus never reused for
// another that advertises the same address.
type workerRoundTripper struct {
	transport *http.Transport
	member    gossip.Member
}

func (t workerRoundTripper) RoundTrip(r *http.Request) (*http.Response, error) {
	out, u := *r, *r.URL
	u.Host = hex.EncodeToString([]byte(t.member.Name + " " + t.member.Tags[TagMesh] + " " + t.member.Tags[TagHostID]))
	out.URL, out.Host = &u, r.URL.Host
	return t.transport.RoundTrip(&out)
}

// transportForWorkers adapts t for workerRoundTripper: it dials the worker that the URL's host encodes, and verifies its
// identity.
func (c *HostConnections) transportForWorkers(t *http.Transport) *http.Transport {
	t.DialTLSContext = func(ctx context.Context, _, target string) (net.Conn, error) {
		encoded, _, _ := strings.Cut(target, ":")
		decoded, _ := hex.DecodeString(encoded) // workerRoundTripper has encoded it
		name, rest, _ := strings.Cut(string(decoded), " ")
		addr, id, _ := strings.Cut(rest, " ")
		conn, err := c.dial(ctx, addr, c.id.WorkerTLS())
		if err != nil {
			return nil, err
		}
		cs := conn.(*tls.Conn).ConnectionState()
		if peer, _ := trust.PeerOf(cs); peer.Host != name || CertID(cs.PeerCertificates[0]) != id {
			return nil, errors.Join(fmt.Errorf("call worker %s: another host answers at its address", name), conn.Close())
		}
		return conn, nil
	}
	return t
}
