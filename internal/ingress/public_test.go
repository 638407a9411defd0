package ingress

import (
	"net/netip"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestPublicIPIsLookedUpAgainOnlyIfAPrivateRouteMayBeExposed(t *testing.T) {
	known, found := netip.MustParseAddr("203.0.113.1"), netip.MustParseAddr("203.0.113.2")
	find := func() netip.Addr { return found }
	for route, want := range map[intent.Route]netip.Addr{
		{Name: "example.com"}: known, {Name: "a.lan", Clients: "10.0.0.0/8"}: known, {Name: "a.lan"}: found,
	} {
		routes := []state.AppRoute{{Route: route}}
		first, later := reportedIngressState{}.publicAddrToReport(routes, find), reportedIngressState{wanted: true, public: known}.publicAddrToReport(routes, find)
		if first != found || later != want {
			t.Errorf("%v: first %s, later %s", route, first, later)
		}
	}
}
