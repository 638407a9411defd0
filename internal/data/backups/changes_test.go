package backups

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestStateChangeSchedulesAMeshBackup(t *testing.T) {
	w, done := targetWorld(t), time.Unix(1e9, 0)
	w.Must(state.Command{
		RecordChore: &state.RecordChore{Target: "a", Repository: "/a", Kind: topology.ChoreMesh, At: done.Unix(), Saved: stateDigest(w.State)},
	})
	var c meshChangeTracker
	due := func(what string, now, want time.Duration) { // after the last backup; 0: never
		t.Helper()
		target, _ := w.State.BackupTarget("a")
		if got := c.nextBackupDueAt(w.State, target, done.Add(now)); got.IsZero() != (want == 0) || want != 0 && !got.Equal(done.Add(want)) {
			t.Errorf("%s: due after %v, want %v", what, got.Sub(done), want)
		}
	}
	const h = time.Hour
	due("it rests", 0, minBackupGap)
	due("nothing has changed", minBackupGap, 0)
	w.Enrol("h1")
	due("a new host", h, h+settleTime)
	due("a new host needs no backup", h+settleTime, 0)
	w.Put(statetest.NewApp("web", 1))
	due("a new app", 2*h, 2*h+settleTime)
	w.Put(statetest.NewApp("web", 2))
	due("a further change delays nothing", 2*h+settleTime, 2*h+settleTime)
	c = meshChangeTracker{lastBackupDuration: h}
	due("after a slow backup", 3*h, backupGapFactor*h)
}

func TestStateDigestForBackupsIgnoresTheOutputOfLivePrograms(t *testing.T) {
	w := targetWorld(t)
	changes := func(what string, want bool, c state.Command) {
		t.Helper()
		before := stateDigest(w.State)
		if w.Must(c); (stateDigest(w.State) != before) != want {
			t.Errorf("%s: want a change of the digest: %v", what, want)
		}
	}
	output := func(count int) state.Command {
		p, _ := w.State.Program("shop")
		in := intent.Intents{Apps: []intent.App{statetest.NewApp("web", count)}}.Normalize()
		return state.Command{PutIntents: &state.PutIntents{Set: "shop", Intents: in, Live: &state.LiveStep{After: p.Modified}}}
	}
	changes("a new value of a secret", true, state.Command{
		PutSecret: new(state.NewPutSecret(w.State, "pw", state.SecretValue{Version: 2, ID: "new", Key: "key", Sealed: []byte("y")})),
	})
	changes("a setting", true, state.Command{Boundaries: &topology.Boundaries{Workers: topology.BoundaryOptIn}})
	changes("a new program", true, state.Command{PutProgram: &state.PutProgram{Spec: state.ProgramSpec{
		Set: "shop", Binaries: map[string]string{"amd64": "sha256:" + strings.Repeat("a", 64)}, Limits: intent.LiveLimits{}.WithDefaults(),
	}}})
	changes("its first output", false, output(1))
	changes("its next output", false, output(2))
}
