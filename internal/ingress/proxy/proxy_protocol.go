package proxy

import (
	"bufio"
	"net"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"
)

// proxyProtocolConn is a connection that begins with a PROXY protocol header. The header is read on first use instead of in
// Accept, so a silent load balancer delays no other connection.
type proxyProtocolConn struct {
	upgradedConn
	client func() (net.Addr, error)
}

func (s *Server) newProxyProtocolConn(c net.Conn) proxyProtocolConn {
	early := bufio.NewReaderSize(c, 256)
	return proxyProtocolConn{upgradedConn{c, early}, sync.OnceValues(func() (net.Addr, error) {
		defer time.AfterFunc(headerTimeout, func() { c.Close() }).Stop()
		h, err := proxyproto.Read(early)
		switch {
		case err != nil:
			s.log.Debug("read the header of the PROXY protocol", "from", c.RemoteAddr(), "error", err)
			c.Close()
		case h.Command.IsProxy() && h.SourceAddr != nil: // otherwise the connection is the load balancer's own
			return h.SourceAddr, nil
		}
		return c.RemoteAddr(), err
	})}
}

func (p proxyProtocolConn) RemoteAddr() net.Addr {
	addr, _ := p.client()
	return addr
}

func (p proxyProtocolConn) Read(b []byte) (int, error) {
	if _, err := p.client(); err != nil {
		return 0, err
	}
	return p.upgradedConn.Read(b)
}
