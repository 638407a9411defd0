package workload

import (
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestOnlyPortsThatEachCopyMustServeAreAwaited(t *testing.T) {
	app := intent.App{
		Ports: map[string]intent.Port{
			"http": {}, "both": {Protocol: intent.ProtocolBoth}, "unrouted": {}, "redirect": {}, "udp": {Protocol: intent.ProtocolUDP},
			"leader": {}, "primary": {Of: "unrouted"},
		},
		Checks: []intent.Check{{Type: intent.CheckExec, Selects: "leader"}, {Type: intent.CheckExec, Selects: "primary"}},
		Routes: []intent.Route{
			{Port: "http"}, {Port: "both"}, {Port: "http", Path: "/api"}, {Port: "redirect", Redirect: "example.com"},
			{Port: "udp"}, {Port: "of-another-version"}, {Port: "leader"}, {Port: "primary"},
		},
	}
	if got := RoutedPorts(app); !slices.Equal(got, []string{"both", "http"}) {
		t.Errorf("got %q", got)
	}
}
