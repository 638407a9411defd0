package planner

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestFailedRollbackSuggestsRestoringTheBackupBeforeTheUpdate(t *testing.T) {
	version := func(v string) intent.App {
		return NewApp("db", 1, func(a *intent.App) {
			a.Run.Env, a.Volumes = map[string]string{"V": v}, map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "far", Files: true}}}
		})
	}
	a := &appPlan{AppEntry: &AppEntry{App: App{
		Spec: version("1"), Version: "v1", Stable: "v1", Versions: map[string]intent.App{"v1": version("1"), "v2": version("2")},
		Rollout: Rollout{Back: true, Failed: "v2"}, History: []Applied{{Version: "v1", At: 1}, {Version: "v2", At: 1772366400}},
	}}}
	a.copies = []*copyPlan{{app: a, Placement: Placement{Version: "v1"}, host: &hostPlan{reporting: true}, reportCurrent: true, obs: CopyObs{
		CopyFacts: CopyFacts{Failed: true},
	}}}
	st := AppStatus{App: "db", State: AppDegraded}
	if a.addMigrationHint(&st); !st.Migrated || !strings.HasSuffix(st.Why, "ganglion backup restore db --at 2026-03-01T12:00:00Z") {
		t.Errorf("%+v", st)
	}

	a.Spec.Ports, a.Spec.Count, a.Spec.Update.MinReady = map[string]intent.Port{"pg": {Peers: true}}, new(3), 2
	st = AppStatus{App: "db", State: AppDegraded, Ready: 2}
	if a.addMigrationHint(&st); strings.Contains(st.Why, "restore") {
		t.Errorf("a cluster with a quorum is advised to restore: %s", st.Why)
	}
}

func TestVolumeChangesDecideIfAnUpdateMayMigrateDataOrOverlapCopies(t *testing.T) {
	volume := func(v intent.Volume) func(*intent.App) {
		return func(a *intent.App) { a.Volumes = map[string]intent.Volume{"up": v} }
	}
	shared := volume(intent.Volume{Path: "/up", Shared: true})
	secret := func(a *intent.App) { shared(a); a.Secrets = map[string]intent.Secret{"key": {Version: 2}} }
	program := func(a *intent.App) { shared(a); a.Run.Command = []string{"/bin/other"} }
	for name, c := range map[string]struct {
		from, to         func(*intent.App)
		migrates, surges bool
	}{
		"another program": {shared, program, true, true},
		"only a secret":   {shared, secret, false, true},
		"a first volume":  {func(*intent.App) {}, shared, false, false},
		"newly shared":    {volume(intent.Volume{Path: "/up"}), shared, true, false},
		"no longer":       {shared, volume(intent.Volume{Path: "/up"}), true, false},
		"another source":  {shared, volume(intent.Volume{Path: "/up", Shared: true, Source: "sha256:1"}), true, false},
	} {
		next := NewApp("web", 1, c.to)
		next.Update.Order = intent.OrderStartFirst
		a := App{Spec: next, Version: "v2", Stable: "v1", Versions: map[string]intent.App{"v1": NewApp("web", 1, c.from), "v2": next}}
		if migrates := a.MayRunDataMigration(Placement{Version: "v2"}); migrates != c.migrates || a.AllowsSurgeCopies() != c.surges {
			t.Errorf("%s: migrates %v, surges %v", name, migrates, a.AllowsSurgeCopies())
		}
	}
}
