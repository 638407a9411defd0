package resolver

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	// serverTimeout bounds a forwarded query. It is below the 5 s after which glibc asks again.
	serverTimeout = 4 * time.Second
	// nextServerAfter is how long a query waits for one name server before it also asks the next.
	nextServerAfter = 500 * time.Millisecond
	maxServers      = 3 // maximum number of name servers used from resolv.conf, as in glibc and musl
	rereadAfter     = time.Second
)

// Upstream finds the host's own name servers in its resolv.conf. It is safe for concurrent use.
type Upstream struct {
	path              string   // path of the host's resolv.conf
	stubUpstreamFiles []string // files in which local stub resolvers list their upstream servers

	mu       sync.Mutex
	readAt   time.Time
	servers  []netip.AddrPort
	fallback netip.Addr
}

// NewUpstream returns an Upstream that reads the host's DNS configuration. Its argument is the file system root, normally
// "/".
func NewUpstream(rootDir string) *Upstream {
	u := &Upstream{path: filepath.Join(rootDir, "etc/resolv.conf")}
	for _, path := range []string{"systemd/resolve/resolv.conf", "NetworkManager/no-stub-resolv.conf", "dnsmasq/resolv.conf"} {
		u.stubUpstreamFiles = append(u.stubUpstreamFiles, filepath.Join(rootDir, "run", path))
	}
	return u
}

// Fallback returns a name server that the kernel can send the queries of copies to: the host's first
// one with an IPv4 address outside of loopback. The result is not valid if there is none.
func (u *Upstream) Fallback() netip.Addr {
	_, fallback := u.serversAndFallback()
	return fallback
}

func (u *Upstream) serversAndFallback() ([]netip.AddrPort, netip.Addr) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.readAt) < rereadAfter {
		return u.servers, u.fallback
	}

	u.readAt, u.servers, u.fallback = time.Now(), nil, netip.Addr{}
	addrs := readNameServers(u.path)
	for _, addr := range addrs[:min(len(addrs), maxServers)] {
		u.servers = append(u.servers, netip.AddrPortFrom(addr, 53))
	}
	if len(addrs) == 0 {
		u.servers = []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:53")} // the default of resolv.conf
		return u.servers, u.fallback
	}

	// Choose a fallback server that copies can query directly. A local stub such as 127.0.0.53 is out of their reach, so
	// also consider the stub's own upstream servers.
	for _, path := range u.stubUpstreamFiles {
		addrs = append(addrs, readNameServers(path)...)
	}
	if i := slices.IndexFunc(addrs, func(a netip.Addr) bool { return a.Is4() && !a.IsLoopback() && !a.IsUnspecified() }); i >= 0 {
		u.fallback = addrs[i]
	}
	return u.servers, u.fallback
}

func readNameServers(path string) (addrs []netip.Addr) {
	text, _ := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "nameserver" {
			if addr, err := netip.ParseAddr(fields[1]); err == nil {
				addrs = append(addrs, addr.Unmap())
			}
		}
	}
	return addrs
}

// dialFunc connects to a name server.
type dialFunc func(ctx context.Context, server string) (net.Conn, error)

// queryServers returns the first answer from servers that is neither SERVFAIL nor REFUSED, or else the last answer. It asks
// the next server when one fails or is slow. It returns nil if none has answered.
func queryServers(ctx context.Context, servers []netip.AddrPort, query *dns.Msg, dial dialFunc) (last *dns.Msg) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()

	answers := make(chan *dns.Msg, len(servers))
	for asked, ended := 0, 0; ended < len(servers); {
		var slow <-chan time.Time
		if asked < len(servers) {
			server, own := servers[asked], query.Copy()
			asking.Go(func() {
				m, _ := exchange(ctx, dial, server, own)
				answers <- m
			})
			asked, slow = asked+1, time.After(nextServerAfter)
		}
		select {
		case <-slow:
		case m := <-answers:
			if ended++; m == nil {
				continue
			}
			if last = m; m.Rcode != dns.RcodeServerFailure && m.Rcode != dns.RcodeRefused {
				return m
			}
		}
	}
	return last
}

// exchange sends a query to one server. It uses a fresh source port and a new random query ID, so that the original client
// cannot forge the reply.
func exchange(ctx context.Context, dial dialFunc, server netip.AddrPort, query *dns.Msg) (*dns.Msg, error) {
	conn, err := dial(ctx, server.String())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	id := query.Id
	query.Id = dns.Id()
	m, _, err := (&dns.Client{Timeout: serverTimeout}).ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: conn})
	if m == nil || err != nil && !m.Truncated {
		return nil, err
	}
	m.Id = id
	return m, nil
}
