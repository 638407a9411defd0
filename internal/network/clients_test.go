package network

import (
	"net/netip"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestPortStaysRestrictedUntilItsCopyHasEnded(t *testing.T) {
	declared, numbers := map[string]intent.Port{"dns": {Protocol: intent.ProtocolBoth}}, map[string]int{"dns": 20000}
	assigned := []state.Assignment{{
		Placement: state.Placement{Ports: numbers}, Spec: intent.App{Ports: declared}, PortClients: map[string][]intent.Clients{"dns": {intent.ClientsPrivate}},
	}}
	running := []copies.CopyReport{{CopyObs: state.CopyObs{CopyFacts: state.CopyFacts{Pid: 7}}, Ports: numbers, Declared: declared}}

	beforeStart := restrictedPorts(assigned, nil, nil)
	stopping := restrictedPorts(nil, running, beforeStart)
	if ended := restrictedPorts(nil, nil, stopping); len(beforeStart) != 2 || len(stopping) != 2 || len(ended) != 0 {
		t.Errorf("before the start: %v; while it stops: %v; after its end: %v", beforeStart, stopping, ended)
	}
	assigned[0].PortClients = nil
	if opened := restrictedPorts(assigned, running, beforeStart); len(opened) != 0 {
		t.Errorf("after the port was opened: %v", opened)
	}
}

func TestHostWithoutNftablesWarnsOfPortsThatOthersMayReach(t *testing.T) {
	for _, c := range []struct {
		addr    string
		clients intent.Clients
		want    bool
	}{
		{"203.0.113.1", intent.ClientsPrivate, true}, {"10.0.0.1", intent.ClientsPrivate, false},
		{"10.0.0.1", "10.1.0.0/24", true}, {"127.0.0.1", "10.1.0.0/24", false},
	} {
		var s servicesSnapshot
		s.mode, s.observer.Addr = api.ServicesForward, netip.MustParseAddr(c.addr)
		s.view.Access.Ports = map[names.HostPort][]intent.Clients{{Number: 20000}: {c.clients}}
		if got := s.hostWarning(); (got != "") != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
