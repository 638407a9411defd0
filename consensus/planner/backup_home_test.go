package planner

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func newSavedWorld(t *testing.T, v intent.Volume) *homeWorld {
	w := newHomeWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	w.Must(Command{PutSecret: new(NewPutSecret(w.State, "pw", SecretValue{Version: 1, ID: "id", Key: "key", Sealed: []byte("sealed")}))})
	w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{
		BackupTargets: []intent.BackupTarget{{Name: "vault", Repository: "/vault", Password: "pw"}},
		Apps:          []intent.App{NewApp("db", 1, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": v} })},
	}.Normalize()}})
	return w
}

func TestUnmirroredBackupRunsOnTheDataHost(t *testing.T) {
	for holders, mirror := range []*intent.Mirror{nil, {}} {
		w := newSavedWorld(t, intent.Volume{Mirror: mirror, Backup: &intent.Backup{To: "vault", Files: true}})
		w.settle()
		if got := w.holders(); len(got) != holders {
			t.Errorf("the holders are %q, want %d", got, holders)
		}
		for _, h := range w.State.Hosts() {
			s, want := w.State.AssignmentsOf(h.Name), 0
			if h.Name == w.hostOf("db") {
				want = 1
			}
			if len(s.Backups) != want || len(s.Targets) != want || len(s.Secrets) != want ||
				len(s.Mirrors) > holders || len(s.Mirrors) > 0 && s.Mirrors[0].Backup.To != "" {
				t.Errorf("%s has the backups %v, the targets %v and the mirrors %v", h.Name, s.Backups, s.Targets, s.Mirrors)
			}
		}
		w.observe(w.hostOf("db"), func(o *HostObs) {
			o.Backups = map[CopyKey]BackupObs{db0: {Snapshot: "ab", Taken: w.obs.Now.Add(-3 * time.Hour).UnixMilli()}}
		})
		if _, st := w.why("db"); !st.Data[0].Backup.Late || st.Data[0].Backup.Snapshot != "ab" || (st.Data[0].Mirror != nil) != (mirror != nil) {
			t.Errorf("the backup is %+v, and the mirror %+v", st.Data[0].Backup, st.Data[0].Mirror)
		}
	}
}

func TestAppWithADirectFileBackupIsNotPlacedOrBackedUpOnAWorker(t *testing.T) {
	w := newSavedWorld(t, intent.Volume{Backup: &intent.Backup{To: "vault", Files: true}})
	w.Must(Command{PutToken: &PutToken{ID: "workers", Role: "agent", Hash: []byte("hash"), Terms: &TokenTerms{Worker: true}}})
	w.Must(Command{EnrolHost: &EnrolHost{Name: "w1", ID: "id-w1", Token: "workers", Worker: true}})
	w.obs.Hosts["w1"] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{CPU: 4, Memory: 8 << 30, Kernel: "boot"}}
	declare := func(b *intent.Backup) AppStatus {
		w.Put(NewApp("edge", 1, func(a *intent.App) {
			a.Place.Host, a.Volumes = "w1", map[string]intent.Volume{"data": {Backup: b}}
		}))
		w.settle()
		_, st := w.why("edge")
		return st
	}
	files := &intent.Backup{To: "vault", Files: true}
	if st := declare(files); len(st.Data) != 0 {
		t.Errorf("a new copy has the data %+v", st.Data)
	}
	declare(nil)
	st, s := declare(files), w.State.AssignmentsOf("w1")
	if st.Ready != 1 || !strings.Contains(st.Data[0].Backup.Why, "is a worker") || len(s.Backups)+len(s.Targets)+len(s.Secrets) != 0 {
		t.Errorf("a copy that was there has %+v, and the worker gets %+v", st, s)
	}
}

func TestDumpOfAStoppedCopyIsNotOverdue(t *testing.T) {
	w := newSavedWorld(t, intent.Volume{Backup: &intent.Backup{To: "vault", Dump: &intent.Dump{Command: []string{"dump"}, Restore: []string{"load"}}}})
	for _, late := range []bool{true, false} {
		w.settle()
		w.observe(w.hostOf("db"), func(o *HostObs) {
			o.Backups = map[CopyKey]BackupObs{db0: {Why: "the copy is not ready"}}
		})
		if _, st := w.why("db"); st.Data[0].Backup.Late != late {
			t.Errorf("the backup is %+v, want late = %t", st.Data[0].Backup, late)
		}
		w.Must(Command{SetRunning: &SetRunning{App: "db", Stopped: true}})
	}
}

func TestRemovedCopyWithNothingToBackUpIsRetired(t *testing.T) {
	failed := BackupObs{Why: "the copy is not ready"}
	files, dump := intent.Backup{To: "vault", Files: true}, intent.Backup{To: "vault", Dump: &intent.Dump{Command: []string{"dump"}, Restore: []string{"load"}}}
	for name, tc := range map[string]struct {
		backup  intent.Backup
		count   int
		report  BackupObs
		retired bool
	}{
		"it never had data": {files, 1, failed, true},
		"it was dumped":     {dump, 1, BackupObs{Snapshot: "abc", Why: failed.Why}, true},
		"it has files":      {files, 1, BackupObs{Snapshot: "abc", Why: "wrong password"}, false},
		"it is wanted":      {files, 2, failed, false},
		"no copy is wanted": {files, 0, failed, false},
	} {
		volume := intent.Volume{Backup: &tc.backup}
		w := newSavedWorld(t, volume)
		for _, count := range []int{2, tc.count} {
			w.Put(NewApp("db", count, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": volume} }))
			w.settle()
		}
		w.observe(Status(w.State, w.obs)[0].Data[1].Host, func(o *HostObs) {
			o.Backups = map[CopyKey]BackupObs{{App: "db", N: 1}: tc.report}
		})

		if got := Status(w.State, w.obs)[0].Data[1].Backup; got.Retired != tc.retired || got.Late == tc.retired {
			t.Errorf("%s: the backup is %+v, want retired = %t, and late otherwise", name, got, tc.retired)
		}
		if proofs, err := PlanRestoreTests(w.State, w.obs, "db", nil); err != nil || (len(proofs) == 1) != tc.retired {
			t.Errorf("%s: the proofs are %+v, %v", name, proofs, err)
		}
	}
}
