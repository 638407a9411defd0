package integration

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
)

// serveEcho is a copy that answers each line and each datagram with its host, the client's
// address, and the variable TO. SIGTERM ends it at once, with no care for open requests.
func serveEcho() {
	addr := net.JoinHostPort(os.Getenv("LISTEN"), os.Getenv("PORT_HTTP"))
	tcp, tcpErr := net.Listen("tcp", addr)
	udp, udpErr := net.ListenPacket("udp", addr)
	if tcpErr != nil || udpErr != nil {
		fmt.Fprintln(os.Stderr, tcpErr, udpErr)
		os.Exit(1)
	}

	answer := func(client net.Addr) []byte {
		ip, _, _ := net.SplitHostPort(client.String())
		return fmt.Appendln(nil, os.Getenv("GANGLION_HOST"), ip, os.Getenv("TO"))
	}

	go func() {
		buf := make([]byte, 64)
		for _, from, err := udp.ReadFrom(buf); err == nil; _, from, err = udp.ReadFrom(buf) {
			udp.WriteTo(answer(from), from)
		}
	}()

	for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
		go func() {
			defer conn.Close()
			for r := bufio.NewReader(conn); ; conn.Write(answer(conn.RemoteAddr())) {
				if line, err := r.ReadString('\n'); err != nil {
					return
				} else if line == "sink\n" {
					io.Copy(io.Discard, r)
					return
				}
			}
		}()
	}
}

// echoApp declares copies of serveEcho. env and more are inserted into the environment and the app.
func echoApp(name, env, more string) string {
	self, _ := os.Executable()
	return fmt.Sprintf(`app %q {
  run {
    command = ["/usr/bin/env", "GANGLION_TEST_HELPER=echo", %q]
    user    = "root"
    env     = { %s }
  }
  port "http" { protocol = "tcp+udp" }
  check "tcp" { every = "500ms" }
  update { healthy_for = "300ms" }
  %s
}
`, name, self, env, more)
}

// on returns the block that places an app on the host with the label name.
func on(h *rig.Host) string { return fmt.Sprintf("place { require = [\"name == '%s'\"] }", h.Name) }

// startLabelled makes a mesh whose hosts have their names as labels.
func startLabelled(r *rig.Rig) {
	for _, h := range r.Hosts {
		h.Flags = append(h.Flags, "--labels", "name="+h.Name)
	}
	r.Start()
}

// echo is an answer of serveEcho.
type echo struct{ host, client, to string }

func askEcho(conn net.Conn, within time.Duration) (echo, error) {
	conn.SetDeadline(time.Now().Add(within))
	if _, err := conn.Write([]byte("\n")); err != nil {
		return echo{}, err
	}
	buf := make([]byte, 256)
	n, err := conn.Read(buf)
	fields := append(strings.Fields(string(buf[:n])), "", "", "")
	return echo{fields[0], fields[1], fields[2]}, err
}

// call asks addr from a host, on a new connection.
func call(h *rig.Host, network, addr string, within time.Duration) (echo, error) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	conn, err := h.Dial(ctx, network, addr)
	if err != nil {
		return echo{}, err
	}
	defer conn.Close()
	return askEcho(conn, within)
}

// awaitBackends waits until a host sends to n copies of an app, and returns the service address.
func awaitBackends(t testing.TB, h *rig.Host, app string, n int) (addr string) {
	t.Helper()
	rig.Await(t, func() error {
		var have api.Services
		if err := h.Get("/v1/local/services", &have); err != nil {
			return err
		}
		service, _ := have.Service(app)
		port, ok := service.Port("http")
		if addr = netip.AddrPortFrom(service.Addr, uint16(port.Number)).String(); !ok || len(port.Backends) != n {
			return fmt.Errorf("%s has for %s %+v, want %d backends", h.Name, app, service, n)
		}
		return nil
	})
	return addr
}

// lookUp asks the DNS server of a host's agent.
func lookUp(h *rig.Host, server, name string, kind uint16) ([]dns.RR, error) {
	conn, err := h.Dial(context.Background(), "udp", server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	m, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(name, kind), &dns.Conn{Conn: conn})
	if err == nil && len(m.Answer) == 0 {
		err = fmt.Errorf("%s: %s without an answer", name, dns.RcodeToString[m.Rcode])
	}
	if err != nil {
		return nil, err
	}
	return m.Answer, nil
}

// callByName calls an app at the address that /etc/hosts and DNS both give it.
func callByName(h *rig.Host, app string, within time.Duration) error {
	name := app + ".test.internal"
	records, err := lookUp(h, resolver.Addr, name+".", dns.TypeA)
	if err != nil {
		return err
	}
	ip := records[0].(*dns.A).A.String()
	if hosts, _ := os.ReadFile(h.HostsFile()); !strings.Contains(string(hosts), "\n"+ip+" "+name+"\n") {
		return fmt.Errorf("DNS says %s for %s, and /etc/hosts:\n%s", ip, name, hosts)
	}
	_, err = call(h, "tcp", ip+":80", within)
	return err
}

// failure is a request that got no answer.
type failure struct {
	begun, ended time.Time
	err          error
}

// client calls an address 200 times a second, each time on a new connection.
type client struct {
	mu       sync.Mutex
	open     map[time.Time]bool // requests, by their beginning
	done     int
	failures []failure
}

func startClient(t *testing.T, h *rig.Host, addr string) *client {
	c := &client{open: map[time.Time]bool{}}
	var requests sync.WaitGroup
	t.Cleanup(requests.Wait)

	requests.Go(func() {
		pace := time.NewTicker(5 * time.Millisecond)
		defer pace.Stop()
		for ; t.Context().Err() == nil; <-pace.C {
			begun := time.Now()
			c.mu.Lock()
			c.open[begun] = true
			c.mu.Unlock()
			requests.Go(func() {
				_, err := call(h, "tcp", addr, time.Minute)
				c.mu.Lock()
				defer c.mu.Unlock()
				delete(c.open, begun)
				if c.done++; err != nil {
					c.failures = append(c.failures, failure{begun, time.Now(), err})
				}
			})
		}
	})
	return c
}

// judge waits until 100 more requests have ended, and all that began before. It fails the test
// for each failure since the last call that excused does not accept.
func (c *client) judge(t *testing.T, phase string, excused func(failure) bool) {
	t.Helper()
	c.mu.Lock()
	now, enough := time.Now(), c.done+100
	c.mu.Unlock()

	rig.Await(t, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		for begun := range c.open {
			if begun.Before(now) {
				return fmt.Errorf("%s: a request is open since %s", phase, time.Since(begun))
			}
		}
		if c.done < enough {
			return fmt.Errorf("%s: the client is slow", phase)
		}
		return nil
	})

	c.mu.Lock()
	defer c.mu.Unlock()
	t.Logf("%s: %d of %d requests failed", phase, len(c.failures), c.done)
	for _, f := range c.failures {
		if excused == nil || !excused(f) {
			t.Errorf("%s: a request of %s failed after %s: %v", phase, f.begun.Format(time.StampMilli), f.ended.Sub(f.begun), f.err)
			break
		}
	}
	c.done, c.failures = 0, nil
}
