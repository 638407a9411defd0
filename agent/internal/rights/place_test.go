package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestAntiAffinityNeedsRightsOnBothApps(t *testing.T) {
	web := func(avoid ...string) intent.App {
		return statetest.NewApp("web", 1, func(a *intent.App) { a.Place.Avoid = avoid })
	}
	w := statetest.NewWorld(t)
	w.Put(web("old"))
	op := api.Operator{Name: "ann", Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"cache", "web"}}}
	for other, allowed := range map[string]bool{"old": true, "cache": true, "db": false} {
		if err := authorizeApplyRequest(op, w.State, api.ApplyRequest{}, intent.Intents{Apps: []intent.App{web(other)}}); (err == nil) != allowed {
			t.Errorf("avoid %s: %v", other, err)
		}
	}
}

func TestOnlyAnOperatorOfAllAppsAddsAnExternalNetwork(t *testing.T) {
	web := func(network string, external bool) intent.App {
		return statetest.NewApp("web", 1, statetest.OwnNetwork, func(a *intent.App) { a.Networks = map[string]intent.Network{network: {External: external}} })
	}
	w := statetest.NewWorld(t)
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.Level}})
	w.Put(web("old", true))
	op := api.Operator{Name: "ann", Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"web"}}}
	if err := authorizeApplyRequest(op, w.State, api.ApplyRequest{}, intent.Intents{Apps: []intent.App{web("old", true), web("new", false)}}); err != nil {
		t.Error(err)
	}
	if err := authorizeApplyRequest(op, w.State, api.ApplyRequest{}, intent.Intents{Apps: []intent.App{web("new", true)}}); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("a new external network: %v", err)
	}
}
