package proxy

import (
	"bufio"
	"net"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"
)

// proxied is a connection that begins with a header of the PROXY protocol. The first use reads the
// header, so a silent balancer delays no other connection.
type proxied struct {
	upgraded
	client func() (net.Addr, error)
}

func (s *Server) newProxied(c net.Conn) proxied {
	early := bufio.NewReaderSize(c, 256)
	return proxied{upgraded{c, early}, sync.OnceValues(func() (net.Addr, error) {
		defer time.AfterFunc(headerTime, func() { c.Close() }).Stop()
		h, err := proxyproto.Read(early)
		switch {
		case err != nil:
			s.log.Debug("read the header of the PROXY protocol", "from", c.RemoteAddr(), "error", err)
			c.Close()
		case h.Command.IsProxy() && h.SourceAddr != nil: // else the balancer itself asks
			return h.SourceAddr, nil
		}
		return c.RemoteAddr(), err
	})}
}

func (p proxied) RemoteAddr() net.Addr {
	addr, _ := p.client()
	return addr
}

func (p proxied) Read(b []byte) (int, error) {
	if _, err := p.client(); err != nil {
		return 0, err
	}
	return p.upgraded.Read(b)
}
