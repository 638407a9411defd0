package network

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// viewOf returns a snapshot of one service with backends on some of the hosts a and b.
func viewOf(protocol string, backends []string, down ...string) *servicesSnapshot {
	s := &servicesSnapshot{hosts: map[string]netip.Addr{"a": netip.MustParseAddr("10.0.0.1"), "b": netip.MustParseAddr("10.0.0.2")}}
	s.observer.Down = func(host string) bool { return slices.Contains(down, host) }
	port := names.Port{ServicePort: topology.ServicePort{Name: "p", Number: 80, Protocol: protocol}}
	for _, host := range backends {
		port.Backends = append(port.Backends, names.Backend{Host: host, Addr: netip.AddrPortFrom(s.hosts[host], 20000)})
	}
	s.view.Services = []names.Service{{App: "web", Ports: []names.Port{port}}}
	return s
}

func TestServiceChangesThatMayLeaveStaleConntrackFlowsAreDetected(t *testing.T) {
	const tcp, udp = "", intent.ProtocolUDP
	one, both := []string{"a"}, []string{"a", "b"}
	restored := viewOf(tcp, both)
	restored.replaced++
	for _, c := range []struct {
		name        string
		before, now *servicesSnapshot
		want        bool
	}{
		{"first step", &servicesSnapshot{}, viewOf(tcp, both), true},
		{"table restored", viewOf(tcp, both), restored, true},
		{"no change", viewOf(udp, both), viewOf(udp, both), false},
		{"UDP copy comes", viewOf(udp, one), viewOf(udp, both), false},
		{"UDP copy leaves", viewOf(udp, both), viewOf(udp, one), true},
		{"TCP copy leaves a live host", viewOf(tcp, both), viewOf(tcp, one), false},
		{"host fails", viewOf(tcp, both), viewOf(tcp, one, "b"), true},
		{"host stays failed", viewOf(tcp, one, "b"), viewOf(tcp, one, "b"), false},
		{"last copy on a failed host is replaced", viewOf(tcp, []string{"b"}, "b"), viewOf(tcp, one, "b"), true},
	} {
		if got := mayLeaveStaleFlows(c.before, c.now); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
