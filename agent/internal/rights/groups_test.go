package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestAppScopedTokenCannotShareVolumesOrPlacementWithForeignApps(t *testing.T) {
	volume := func(v intent.Volume) func(*intent.App) {
		return func(a *intent.App) { v.Path, a.Volumes = "/up", map[string]intent.Volume{}; a.Volumes["up"] = v }
	}
	granted := volume(intent.Volume{From: "theirs", Subdir: "web", ReadOnly: true})
	app := statetest.NewApp
	w := statetest.NewWorld(t)
	w.Put(app("theirs", 1, volume(intent.Volume{Shared: true})), app("web", 1, granted), app("own", 1, volume(intent.Volume{Shared: true})))
	op := api.Operator{Name: "dev", Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"new", "own", "web"}}}
	for name, c := range map[string]struct {
		app     intent.App
		allowed bool
	}{
		"keep a volume":         {app("web", 2, granted), true},
		"borrow from own":       {app("new", 1, volume(intent.Volume{From: "own"})), true},
		"borrow":                {app("new", 1, volume(intent.Volume{From: "theirs"})), false},
		"write":                 {app("web", 1, volume(intent.Volume{From: "theirs", Subdir: "web"})), false},
		"see more":              {app("web", 1, volume(intent.Volume{From: "theirs", ReadOnly: true})), false},
		"join a namespace":      {app("new", 1, func(a *intent.App) { a.Run.Network = "app:theirs" }), false},
		"join through a member": {app("new", 1, func(a *intent.App) { a.Place.With = []string{"web"} }), false},
		"draw an app in":        {app("web", 1, granted, func(a *intent.App) { a.Place.With = []string{"own"} }), false},
		"move by a rule":        {app("web", 1, granted, func(a *intent.App) { a.Place.Host = "h2" }), false},
	} {
		if err := authorizeApplyRequest(op, w.State, api.ApplyRequest{}, intent.Intents{Apps: []intent.App{c.app}}); (err == nil) != c.allowed {
			t.Errorf("%s: %v", name, err)
		}
	}
	if own, web := groupMemberOutsideRights(op.Rights, w.State, "own"), groupMemberOutsideRights(op.Rights, w.State, "web"); own != "" || web != "theirs" {
		t.Errorf("a move of own would take %q along, and one of web %q", own, web)
	}
}
