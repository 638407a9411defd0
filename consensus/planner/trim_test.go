package planner

import (
	"fmt"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// The copies 0 to 2 are on h1, and 27 more are spread. Only h5 is in a second zone.
func TestLowerCountKeepsCopiesSpread(t *testing.T) {
	for want, change := range map[string]func(*intent.App){
		"map[h1:1 h2:1 h3:1]": func(*intent.App) {},
		"map[h1:1 h2:1 h5:1]": func(a *intent.App) { a.Place.Spread = "zone" },
		"map[h1:3]":           func(a *intent.App) { a.Run.Env = map[string]string{"SHARD": "${copy.n}"} },
	} {
		r := newReleaseSim(t)
		for name, o := range r.obs.Hosts {
			o.Labels = map[string]string{"zone": fmt.Sprint(name == "h5")}
			r.obs.Hosts[name] = o
		}
		for _, app := range []intent.App{NewApp("web", 3, change, func(a *intent.App) { a.Place.Host = "h1" }), NewApp("web", 30, change), NewApp("web", 3, change)} {
			r.settle(r.applyWhatIf(WhatIf{Put: &PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}.Normalize()}}))
		}
		got := map[string]int{}
		for _, p := range r.state.PlacementsOf("web") {
			got[p.Host]++
		}
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
