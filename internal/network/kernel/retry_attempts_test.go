package kernel

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const refused = "connection refused"

// expectation is the outcome of each connection to one address.
type expectation struct {
	name   string
	to     netip.AddrPort
	answer string
	bySYN  int
}

// check opens 90 connections from a client, and returns how long the slowest took.
func (e expectation) check(clientName string, client *node) (slowest time.Duration) {
	outcomes := make([]outcome, 90)
	var all sync.WaitGroup
	for i := range outcomes {
		all.Go(func() { outcomes[i] = client.connect(e.to) })
	}
	all.Wait()

	slowest = slices.MaxFunc(outcomes, func(a, b outcome) int { return cmp.Compare(a.took, b.took) }).took
	client.Logf("%s from %s: the slowest took %.2f s", e.name, clientName, slowest.Seconds())
	if wrong := slices.DeleteFunc(outcomes, func(o outcome) bool { return o.answer == e.answer && o.syns <= e.bySYN }); len(wrong) > 0 {
		client.Errorf("%s from %s: %d of 90 did not get %q by SYN %d, such as %+v", e.name, clientName, len(wrong), e.answer, e.bySYN, wrong[0])
	}
	return slowest
}

// The table does not change here, as under an agent that has stopped. See addService for the letters.
func TestConnectionTriesEachCopyAndIsThenRefused(t *testing.T) {
	tiertest.Timed(t)
	allSites(t, func(t *testing.T, s *site) {
		var cases, published []expectation
		for _, c := range []expectation{
			{name: "r", answer: refused, bySYN: 2},
			{name: "R", answer: refused, bySYN: 2},
			{name: "rR", answer: refused, bySYN: 2},
			{name: "rrR", answer: refused, bySYN: 3},
			{name: "rrrrRRRRRR", answer: refused, bySYN: 6},
			{name: "wRR", answer: "a", bySYN: 3},
			{name: "WSS", answer: "a", bySYN: 3},
			{name: "wrs", answer: "a", bySYN: 3},
			{name: "rsWSRS", answer: "a", bySYN: 6},
		} {
			c.to = httpPortOf(s.addService(c.name))
			cases = append(cases, c)
		}

		peer := s.addService("R")
		peer.App += ".0"
		cases = append(cases, expectation{"a peer's address", httpPortOf(peer), refused, 1})

		if s.outside != nil {
			unready := s.addService("rR")
			unready.Unready = true
			cases = append(cases, expectation{"unready copies", httpPortOf(unready), refused, 1})

			other := s.addService("")
			other.Others = []names.Backend{{Host: "h1", Addr: netip.AddrPortFrom(s.local.addr, 0)}, {Host: "h2", Addr: netip.AddrPortFrom(s.remote.addr, 0)}}
			cases = append(cases, expectation{"an undeclared port", netip.AddrPortFrom(other.Addr, refusingPort), refused, 1})

			for i, c := range []expectation{{name: "RR", answer: refused, bySYN: 1}, {name: "WSS", answer: "a", bySYN: 3}} {
				c.to = netip.AddrPortFrom(s.self, uint16(8080+i))
				s.addService(c.name).Ports[0].Publish = netip.AddrPortFrom(netip.IPv4Unspecified(), c.to.Port())
				published = append(published, c)
			}
		}
		s.write()

		var all sync.WaitGroup
		for name, client := range s.clients {
			for _, c := range cases {
				all.Go(func() { c.check(name, client) })
			}
		}
		for _, c := range published {
			all.Go(func() { c.check("outside, at a published port", s.outside) })
		}
		all.Wait()
	})
}

func TestLostHostDelaysAConnectionByOneSYN(t *testing.T) {
	tiertest.Timed(t)
	allSites(t, func(t *testing.T, s *site) {
		var cases []expectation
		for _, copies := range []string{"wSW", "sssW"} {
			cases = append(cases, expectation{copies, httpPortOf(s.addService(copies)), "a", 2})
		}
		s.write()

		var all sync.WaitGroup
		for name, client := range s.clients {
			for _, c := range cases {
				all.Go(func() {
					if slowest := c.check(name, client); slowest > 1500*time.Millisecond {
						t.Errorf("%s from %s: a connection took %s", c.name, name, slowest)
					}
				})
			}
		}
		all.Wait()
	})
}

// The copies answer after over a second, when each attempt but the last has ended.
func TestSlowPathStillConnects(t *testing.T) {
	tiertest.Timed(t)
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	remote := h.addNeighbour("lan", "10.78.0.1", "10.78.0.2")
	service := h.service(1, remote.working, remote.startCopy())
	h.apply(service)

	// Not each kernel can delay packets. So only the answer that a copy repeats by itself gets through.
	remote.run(`nft 'table ip slow {
		set asked { type inet_service . inet_service; flags dynamic; }
		set answered { type inet_service . inet_service; flags dynamic; }
		chain asks { type filter hook input priority 0
			tcp flags syn / syn,ack tcp sport . tcp dport @asked drop
			tcp flags syn / syn,ack add @asked { tcp sport . tcp dport }; }
		chain answers { type filter hook output priority 0
			tcp flags syn,ack / syn,ack tcp sport . tcp dport != @answered add @answered { tcp sport . tcp dport } drop; }
	}'`)
	expectation{"two slow copies", httpPortOf(&service), "a", 3}.check("the host", h.ownNode())
}

// A new agent writes the whole table, and a pending connection then starts its attempts over.
func TestConnectionsSurviveARestartOfTheAgent(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		dead := netip.AddrPortFrom(h.self, refusingPort)
		services := []names.Service{h.service(1, h.copyOf("a"), h.copyOf("a")), h.service(2, dead, dead, dead)}
		h.apply(services...)
		open, err := h.dial("tcp", 1)
		if got := ask(open, err); got != "a" {
			t.Fatal(got)
		}
		pending := make(chan string, 1)
		go func() { pending <- h.ownNode().connect(httpPortOf(&services[1])).answer }()

		// An administrator may save the ruleset at any time.
		waittest.Until(t, "a set has the pending connection", func() bool {
			return strings.Contains(h.sh(`cd `+t.TempDir()+`; nft list ruleset | tee saved; unshare -n nft -f saved`), services[1].Addr.String()+" . 80 ")
		})
		h.needsReplace.Store(true)
		h.apply(services...)
		if got := ask(open, nil) + ", " + <-pending; got != "a, "+refused {
			t.Errorf("an open connection and a pending one: %s", got)
		}
	})
}

func TestKernelWithoutTimeoutPoliciesHidesOneReset(t *testing.T) {
	tiertest.Timed(t)
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	h.apply()
	h.canRetry = false
	service := h.service(1, slices.Repeat([]netip.AddrPort{netip.AddrPortFrom(h.self, refusingPort)}, 3)...)
	h.apply(service)
	if got := h.ownNode().connect(httpPortOf(&service)); got.answer != refused || got.syns != 2 {
		t.Errorf("%+v", got)
	}
}

func TestWaitingClientConnectsOnceTheCopyListens(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	db := netip.AddrPortFrom(h.self, 5432)
	h.apply(h.service(1, db))
	for range 2 {
		if got := ask(h.dial("tcp", 1)); got != refused {
			t.Fatalf("before the copy listens: %s", got)
		}
	}

	l, err := net.Listen("tcp", db.String())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, err := h.dial("tcp", 1); err != nil {
		t.Errorf("once it listens: %v", err)
	}
}

// A busy client reuses its ports. Its new connection must not count as a later attempt of the former one.
func TestReusedPortStartsAnew(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		dead := netip.AddrPortFrom(h.self, refusingPort)
		service := h.service(1, h.copyOf("a"), dead)
		service.Ports[0].Backends[1].Host = "h2"
		h.apply(service)

		var all sync.WaitGroup
		for port := range 20 {
			all.Go(func() {
				for range 2 {
					dialer := net.Dialer{Timeout: waittest.Timeout, LocalAddr: &net.TCPAddr{Port: 20000 + port}}
					conn, err := dialer.Dial("tcp", httpPortOf(&service).String())
					if err != nil {
						t.Error(err)
						return
					}
					conn.(*net.TCPConn).SetLinger(0) // frees the port at once
					conn.Close()
					time.Sleep(100 * time.Millisecond) // a client at 100,000 connections a second needs longer for all its ports
				}
			})
		}
		all.Wait()
	})
}

func TestFirstAttemptsAreSpreadEvenly(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		service := h.service(1, h.copyOf("a"), h.copyOf("b"), h.copyOf("c"))
		service.Ports[0].Backends[2].Host = "h2"
		h.apply(service)
		seen := map[string]int{}
		for range 900 {
			seen[ask(h.dial("tcp", 1))]++
		}
		if t.Log(seen); min(seen["a"], seen["b"], seen["c"]) < 220 { // over five standard deviations
			t.Error("a copy gets too few connections")
		}
	})
}

// BenchmarkConnect opens and resets connections to a service on one host, or on several.
func BenchmarkConnect(b *testing.B) {
	for _, hosts := range []string{"a", "aaa", "abc", "abcdef"} {
		b.Run(hosts, func(b *testing.B) {
			h := newHost(b, "10.77.0.1", "198.19.0.0/17")
			l, service := h.streamService()
			only := service.Ports[0].Backends[0]
			service.Ports[0].Backends = nil
			for _, host := range hosts {
				service.Ports[0].Backends = append(service.Ports[0].Backends, names.Backend{Host: fmt.Sprint(host), Addr: only.Addr})
			}
			h.apply(service)
			for b.Loop() {
				client, err := net.Dial("tcp", httpPortOf(&service).String())
				if err != nil {
					b.Fatal(err)
				}
				server, err := l.Accept()
				if err := cmp.Or(err, client.(*net.TCPConn).SetLinger(0), client.Close()); err != nil {
					b.Fatal(err)
				}
				server.Close()
			}
		})
	}
}
