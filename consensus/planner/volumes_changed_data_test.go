package planner

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestDoubtAboutTheDataForbidsARollback(t *testing.T) {
	silent := func(_ *appPlan, c *copyPlan) { c.host.reporting = false }
	for name, test := range map[string]struct {
		change func(a *appPlan, c *copyPlan)
		holds  bool
	}{
		"untouched":    {func(*appPlan, *copyPlan) {}, false},
		"changed":      {func(_ *appPlan, c *copyPlan) { c.obs.DataChanged = true }, true},
		"silent host":  {silent, true},
		"earlier host": {func(_ *appPlan, c *copyPlan) { c.host.obs.LevelsBehind = Level - BatchLevel }, true},
		"earlier mesh": {func(a *appPlan, _ *copyPlan) {
			a.watchesData, a.Spec.Update.OnFailure = false, intent.OnFailureRollback
		}, true},
		"not updated yet": {func(a *appPlan, c *copyPlan) { silent(a, c); c.Version = "v1" }, false},
		"no data":         {func(a *appPlan, c *copyPlan) { silent(a, c); a.Spec.Volumes = nil }, false},
		"asked for":       {func(a *appPlan, c *copyPlan) { silent(a, c); a.Spec.Update.OnFailure = intent.OnFailureRollback }, false},
		"by a borrower": {func(a *appPlan, c *copyPlan) {
			other := &appPlan{AppEntry: &AppEntry{App: App{Spec: intent.App{Volumes: map[string]intent.Volume{"data": {From: "db"}}}}}}
			other.copies = []*copyPlan{{app: other, host: c.host, obs: CopyObs{CopyFacts: CopyFacts{DataChanged: true}}}}
			a.group = &appGroup{apps: []*appPlan{a, other}}
		}, true},
	} {
		old := intent.App{Name: "db", Run: intent.Run{Command: []string{"/opt/1/db"}}, Volumes: map[string]intent.Volume{"data": {Path: "/data"}}}
		next := old
		next.Run.Command = []string{"/opt/2/db"}
		app := App{Spec: next, Version: "v2", Stable: "v1", Versions: map[string]intent.App{"v1": old, "v2": next}}
		a := &appPlan{AppEntry: &AppEntry{App: app}, want: 1, watchesData: true}
		a.copies = []*copyPlan{{app: a, Placement: Placement{Version: "v2"}, host: &hostPlan{reporting: true}}}
		if test.change(a, a.copies[0]); (a.copyWithChangedData() != nil) != test.holds {
			t.Errorf("%s: holds: %t", name, !test.holds)
		}
	}
}
