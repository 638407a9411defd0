package state_test

import (
	"bytes"
	"errors"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// The proposer's release names a version permanently, for all voters. A release with other
// defaults keeps the version, and restarts nothing when only the count changes.
func TestVotersKeepTheAppVersionHashThatTheProposerComputed(t *testing.T) {
	w := newWorld(t)
	spec := NewApp("web", 1)
	w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{spec}}, Versions: map[string]string{"web": "by-another"}}})
	if v := w.App("web").Version; v != "by-another" {
		t.Fatalf("a voter named it %q", v)
	}
	more := NewApp("web", 3)
	propose := func(spec intent.App) {
		w.Must(w.State.FillInComputedFields(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{spec}}}}))
	}
	propose(more)
	if a := w.App("web"); a.Version != "by-another" || a.Spec.Copies() != 3 || len(a.Versions) != 1 {
		t.Errorf("another count made version %q of %v", a.Version, a.Versions)
	}
	other := NewApp("web", 3, func(a *intent.App) { a.Run.Env = map[string]string{"A": "b"} })
	propose(other)
	if v := w.App("web").Version; v != other.Version() {
		t.Errorf("what is new is named %q", v)
	}
	propose(more) // as it was before
	if v := w.App("web").Version; v != "by-another" {
		t.Errorf("a version that is known is named %q", v)
	}
}

func TestMeshLevelNeverFalls(t *testing.T) {
	w := newWorld(t)
	for _, level := range []uint{2, 1, 2} {
		w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: level}})
	}
	back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || w.State.FeatureLevel() != 2 || back.FeatureLevel() != 2 {
		t.Errorf("level %d, after a snapshot %d, %v", w.State.FeatureLevel(), back.FeatureLevel(), err)
	}
}

// A field is found wherever a command carries it, and only if it is set.
func TestCommandFieldsThatNeedANewerFeatureLevelAreDetected(t *testing.T) {
	r := SupportedFeatures{Level: 3, Features: []Feature{{Level: 2, Fields: []string{"intent.Check.Path"}}, {Level: 3, Fields: []string{"state.Command.Thaw"}}}}
	check := func(path string) Command {
		a := intent.App{Name: "web", Checks: []intent.Check{{Type: "http", Path: path}}}
		return Command{Restore: &Restore{Apps: []App{{Versions: map[string]intent.App{"v": a}}}}}
	}
	for _, c := range []struct {
		what  Command
		level uint
		needs uint // 0: it fits
	}{
		{check("/x"), 1, 2},
		{check("/x"), 2, 0},
		{check(""), 0, 0},
		{Command{Thaw: &Thaw{}}, 2, 3},
		{Command{Thaw: &Thaw{}}, 3, 0},
		{Command{SetLevel: &RaiseFeatureLevel{Level: 3}}, 0, 0},
		{Command{SetLevel: &RaiseFeatureLevel{Level: 4}}, 3, 4},
	} {
		var above *FeatureTooNewError
		err := r.CheckCommand(c.what, c.level)
		if errors.As(err, &above) != (c.needs > 0) || above != nil && above.Needs != c.needs {
			t.Errorf("%+v at level %d: %v, want it to need %d", c.what, c.level, err, c.needs)
		}
	}
}

// A surge copy could land on the host of the old copy, which holds the directory.
func TestAppWithARuntimeDirGetsNoSurgeCopy(t *testing.T) {
	for _, c := range []struct {
		dir          string
		static, most int
	}{{"", 0, 1}, {"web", 0, 0}, {"web", 80, 1}, {"web-${copy.n}", 0, 1}} {
		web := NewApp("web", 1, Declaring(map[string]intent.Port{"http": {Static: c.static}}))
		web.Run.RuntimeDir = c.dir
		if got := (App{Spec: web}).SurgeLimit(1); got != c.most {
			t.Errorf("%+v: %d surge copies", c, got)
		}
	}
}

// A host knows a feature from the feature's own level on.
func TestOlderAgentIsReportedAsLackingAppFeaturesOfNewerLevels(t *testing.T) {
	once := intent.App{Restart: intent.Restart{Never: true}}
	at, below := HostObs{LevelsBehind: Level - WriterLevel}, HostObs{LevelsBehind: Level - WriterLevel + 1}
	if at, below := at.UnknownFeature(once), below.UnknownFeature(once); at != "" || below != "restart.limit = 0 without a job" {
		t.Errorf("unknown at its level: %q; below it: %q", at, below)
	}
	if name := below.UnknownFeature(intent.App{Mounts: map[string]intent.Mount{"data": {SameOnAllHosts: true}}}); name != "" {
		t.Errorf("a host must know %s, which only the leader reads", name)
	}
}
