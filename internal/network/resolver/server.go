package resolver

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/miekg/dns"
)

// Addr is where the agent's DNS server listens. It avoids port 53, where it would keep dnsmasq, or an app with that static
// port, from listening on all addresses.
const Addr = "127.0.0.77:7953"

// Server answers for one zone over UDP and TCP. It is safe for concurrent use.
type Server struct {
	zone atomic.Pointer[Zone]
	dnsServers
}

// dnsServers serves DNS over UDP and TCP.
type dnsServers struct {
	servers []*dns.Server
	serving sync.WaitGroup
}

// Listen starts a server at addr. The caller must call Close.
func Listen(addr string, zone Zone) (*Server, error) {
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("serve DNS: %w", err)
	}
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("serve DNS: %w", err), tcp.Close())
	}
	s := &Server{}
	s.Set(zone)
	s.serve(udp, tcp, s)
	return s, nil
}

func (s *dnsServers) serve(udp net.PacketConn, tcp net.Listener, h dns.Handler) {
	s.servers = []*dns.Server{{PacketConn: udp, Handler: h, UDPSize: udpSize}, {Listener: tcp, Handler: h}}
	for _, server := range s.servers {
		started := make(chan struct{})
		server.NotifyStartedFunc = sync.OnceFunc(func() { close(started) })
		s.serving.Go(func() {
			defer server.NotifyStartedFunc()
			_ = server.ActivateAndServe() // returns when Close is called
		})
		<-started // Shutdown would fail on a server that has not started yet
	}
}

// Set replaces the zone.
func (s *Server) Set(zone Zone) { s.zone.Store(&zone) }

// Close stops the server and waits for it.
func (s *dnsServers) Close() {
	for _, server := range s.servers {
		_ = server.Shutdown()
	}
	s.serving.Wait()
}

// ServeDNS implements dns.Handler.
func (s *Server) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	reply(w, query, s.zone.Load().Answer(query))
}

// reply sends m, truncated to the size that the client accepts.
func reply(w dns.ResponseWriter, query, m *dns.Msg) {
	size := dns.MaxMsgSize
	if _, udp := w.RemoteAddr().(*net.UDPAddr); udp {
		size = dns.MinMsgSize
		if opt := query.IsEdns0(); opt != nil {
			size = min(int(opt.UDPSize()), udpSize)
		}
	}
	m.Truncate(size) // a client that gets a truncated reply repeats the query over TCP
	_ = w.WriteMsg(m)
}
