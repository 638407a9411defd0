package server

import (
	"context"
	"net/http/httptest"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestAnOperatorSeesTheTrafficOfOwnApps(t *testing.T) {
	op := api.Operator{Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"web"}}}
	r := httptest.NewRequestWithContext(context.WithValue(t.Context(), operatorKey{}, op), "GET", "/v1/usage", nil)
	if got := visibleUsage(r, api.HostUsage{Traffic: []api.Traffic{{App: "hidden"}, {App: "web"}}}).Traffic; len(got) != 1 || got[0].App != "web" {
		t.Errorf("got %+v", got)
	}
}
