package gossip

import (
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// lateTransport counts packets. While late is set, its packets and streams take that long.
type lateTransport struct {
	memberlist.NodeAwareTransport
	late, packets *atomic.Int64
}

func (t lateTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	t.packets.Add(1)
	late := time.Duration(t.late.Load())
	if late == 0 {
		return t.NodeAwareTransport.WriteToAddress(b, a)
	}
	b = slices.Clone(b)
	go func() {
		pass(late)
		_, _ = t.NodeAwareTransport.WriteToAddress(b, a)
	}()
	return time.Now(), nil
}

func (t lateTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	late := time.Duration(t.late.Load())
	if pass(min(late, timeout)); late > timeout {
		return nil, os.ErrDeadlineExceeded
	}
	return t.NodeAwareTransport.DialAddressTimeout(a, timeout)
}

// paced is a mesh whose lateness and slowdown a test sets.
type paced struct {
	hosts                   []*host
	late, packets, slowdown atomic.Int64
}

func (m *mesh) paced(n int) *paced {
	p := &paced{}
	p.slowdown.Store(1)
	for i := 1; i <= n; i++ {
		cfg := m.config(i, 1)
		cfg.Transport, cfg.Slowdown = lateTransport{cfg.Transport, &p.late, &p.packets}, func() int { return int(p.slowdown.Load()) }
		p.hosts = append(p.hosts, m.start(cfg))
	}
	m.within(time.Minute, "all see all", func() bool {
		return !slices.ContainsFunc(p.hosts, func(h *host) bool { return len(h.names(StatusAlive)) != n })
	})
	pass(time.Minute)
	return p
}

// A mesh in which everything takes 5 s gets more expensive and loses hosts, unless it slows down.
func TestOverloadedMeshSlowsItsGossip(t *testing.T) {
	for _, slowdown := range []int64{1, 8} {
		inMesh(t, func(m *mesh) {
			p := m.paced(8)
			p.packets.Store(0)
			pass(time.Minute)
			idle := p.packets.Swap(0)
			p.slowdown.Store(slowdown)
			pass(time.Second) // the probes that are under way end
			p.late.Store(int64(5 * time.Second))
			accused := false
			for range 60 {
				pass(time.Second)
				for _, h := range p.hosts {
					accused = accused || slices.ContainsFunc(h.runningSerf().Members(), func(m serf.Member) bool { return m.Status == serf.StatusFailed })
				}
			}
			starved := p.packets.Load()
			p.late.Store(0)
			if patient := slowdown > 1; accused == patient || starved < idle != patient {
				t.Errorf("slowdown %d: a host failed: %t; %d packets a minute, idle %d", slowdown, accused, starved, idle)
			}
		})
	}
}

// toLateHost is the transport of self in a mesh with one late host. Its kernel accepts streams, but
// its agent serves them late and misses packets.
type toLateHost struct {
	memberlist.NodeAwareTransport
	self, lateHost string
	late           *atomic.Int64
}

func (t toLateHost) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if a.Name == t.lateHost && t.late.Load() > 0 {
		return time.Now(), nil
	}
	return t.NodeAwareTransport.WriteToAddress(b, a)
}

func (t toLateHost) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := t.NodeAwareTransport.DialAddressTimeout(a, timeout)
	if err != nil || a.Name != t.lateHost && t.self != t.lateHost {
		return conn, err
	}
	return lateConn{conn, time.Now().Add(time.Duration(t.late.Load()))}, nil
}

type lateConn struct {
	net.Conn
	from time.Time
}

func (c lateConn) Read(b []byte) (int, error) {
	pass(time.Until(c.from))
	return c.Conn.Read(b)
}

func TestLargeMeshWaitsForALateHost(t *testing.T) {
	tiertest.Slow(t, "simulates a large mesh or a long time")
	inMesh(t, func(m *mesh) {
		const n = SmallMesh + 1
		var late atomic.Int64
		var hosts []*host
		for i := 1; i <= n; i++ {
			cfg := m.config(i, 1)
			cfg.Transport = toLateHost{cfg.Transport, cfg.Name, fmt.Sprintf("h%d", n), &late}
			hosts = append(hosts, m.start(cfg))
		}
		m.within(time.Minute, "all see all", func() bool {
			return !slices.ContainsFunc(hosts, func(h *host) bool { return len(h.names(StatusAlive)) != n })
		})
		accused := func() bool { return len(hosts[0].names(StatusFailed)) > 0 }
		late.Store(int64(largeMeshExtraTimeout / 2))
		for i := range 60 {
			if pass(time.Second); accused() {
				t.Fatalf("a late host failed after %d s", i)
			}
		}
		late.Store(int64(3 * largeMeshExtraTimeout))
		m.within(time.Minute, "a hung host fails", accused)
	})
}

func TestOverloadedHostMarksADeadPeerFailedAfterALongerGrace(t *testing.T) {
	inMesh(t, func(m *mesh) {
		p := m.paced(5)
		p.slowdown.Store(4)
		p.hosts[4].stop()
		h := p.hosts[0]
		m.within(time.Minute, "serf calls it failed", func() bool {
			return slices.ContainsFunc(h.runningSerf().Members(), func(m serf.Member) bool { return m.Status == serf.StatusFailed })
		})
		if took := m.within(5*failureGraceStep, "it is failed", func() bool { return len(h.names(StatusFailed)) == 1 }); took < 3*failureGraceStep-time.Second {
			t.Errorf("believed after %s", took)
		}
	})
}

// Refreshes of gauges reach all of forty hosts in the packets of probes and their answers.
func TestMetricRefreshesNeedNoExtraPackets(t *testing.T) {
	tiertest.Slow(t, "simulates a large mesh or a long time")
	inMesh(t, func(m *mesh) {
		p := m.paced(40)
		refresh := func(times int) {
			for range times {
				for _, h := range p.hosts {
					h.PublishVitals(Vitals{})
				}
				pass(SampleInterval)
			}
		}
		refresh(6) // the first vitals of a host are urgent
		p.packets.Store(0)
		refresh(6)
		probes := int64(len(p.hosts)) * int64(6*SampleInterval/Timing{}.withDefaults().ProbeInterval)
		if got := p.packets.Load(); got > 2*probes+probes/10 {
			t.Errorf("%d packets for %d probes", got, probes)
		}
		stale := 0
		for _, h := range p.hosts {
			for _, other := range p.hosts {
				if h.Freshness(other.cfg.Name) != Fresh {
					stale++
				}
			}
		}
		if stale > 1 {
			t.Errorf("%d records are not fresh", stale)
		}
	})
}
