package virtual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
)

// nas is the backup target of that name, in a directory.
type nas struct {
	mirrored
	c    *client.Client
	spec intent.BackupTarget
}

func declareNAS(t *testing.T, m *Mesh, repository string) nas {
	n := nas{
		mirrored{t, m}, client.New(hidden.With(client.Config{}, m.Hosts[0].Client)),
		intent.BackupTarget{Name: "nas", Repository: repository, Password: "pw", Check: "@yearly"},
	}
	m.setSecret(restictest.Password)
	n.declare()
	return n
}

// declare applies the target, and waits for its first check.
func (n nas) declare() {
	n.m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{BackupTargets: []intent.BackupTarget{n.spec}}}, nil)
	n.m.Await(time.Minute, "the first check", func(ctx context.Context) error {
		if m, err := n.m.About(ctx); err != nil || m.BackupChores[0].Successes == 0 {
			return errors.Join(err, fmt.Errorf("%+v", m.BackupChores))
		}
		return nil
	})
}

// unmount leaves an empty directory in the place of the repository, and returns the way back.
func (n nas) unmount() (mount func()) {
	dir, away := n.spec.Repository, filepath.Join(n.t.TempDir(), "away")
	n.m.must("unmount", errors.Join(os.Rename(dir, away), os.Mkdir(dir, 0o700)))
	return func() { n.m.must("mount", errors.Join(os.RemoveAll(dir), os.Rename(away, dir))) }
}

func (n nas) files(sub string) int {
	entries, _ := os.ReadDir(filepath.Join(n.spec.Repository, sub))
	return len(entries)
}

// says requires a failure with these words, or a success if there are none.
func (n nas) says(what, got, words string) {
	n.t.Helper()
	if !strings.Contains(got, words) || (got == "") != (words == "") {
		n.t.Fatalf("%s says %q, want %q", what, got, words)
	}
}

func (n nas) list(words string) {
	n.t.Helper()
	list, err := n.c.Backups(n.t.Context(), api.BackupQuery{})
	n.m.must("list", err)
	n.says("the list", list.Targets[0].Error, words)
}

func (n nas) chore(run func(context.Context, string) (api.BackupChore, error), words string) {
	n.t.Helper()
	chore, err := run(n.t.Context(), "nas")
	n.m.must("chore", err)
	n.says("the chore", chore.Why, words)
}

func (n nas) check(ctx context.Context, target string) (api.BackupChore, error) {
	done, err := n.c.CheckBackupTarget(ctx, target, api.CheckRequest{})
	return done.BackupChore, err
}

func (n nas) backUp(words string) {
	n.t.Helper()
	n.m.Post("/v1/apps/db/backup", struct{}{}, nil)
	n.says("the backup", n.await(time.Minute, "the backup ends", func(d topology.CopyData) bool { return !d.Backup.Pending }).Backup.Why, words)
}

func TestBackupTargetRejectsADifferentRepository(t *testing.T) {
	restictest.Need(t)
	t.Setenv("PATH", restictest.HurriedPath(t))
	Run(t, Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		n := declareNAS(t, m, restictest.Quick(t))
		db := App("db", 1)
		db.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas", Schedule: "@yearly", Keep: intent.Keep{Last: 1}}}}
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 1)
		n.write("first")
		n.backUp("")

		mount := n.unmount()
		const missing = "there is no repository; mount its disk on this host, or begin a new one: ganglion backup init nas"
		n.backUp(missing)
		n.list(missing)
		n.chore(n.check, missing)
		troubles, err := n.c.Troubles(t.Context())
		if n.files("") > 0 || !slices.ContainsFunc(troubles, func(x client.Trouble) bool { return strings.Contains(fmt.Sprint(x), missing) }) {
			t.Fatalf("%d files in the empty directory; troubles: %+v, %v", n.files(""), troubles, err)
		}

		n.chore(n.c.InitBackupTarget, "")
		n.await(time.Minute, "a backup into the new repository", func(d topology.CopyData) bool { return d.Backup.Why == "" && n.files("snapshots") == 1 })

		mount()
		before := n.files("snapshots")
		n.list("it is another repository")
		n.chore(n.check, "it is another repository")
		n.chore(n.c.InitBackupTarget, "")
		n.await(time.Minute, "a backup into the first repository", func(d topology.CopyData) bool { return d.Backup.Why == "" && n.files("snapshots") == before+1 })

		n.spec.AppendOnly = true
		n.declare()
		if n.chore(n.check, ""); n.files("snapshots") != before+1 {
			t.Errorf("%d of %d backups are left in an append-only target", n.files("snapshots"), before+1)
		}
	})
}

func TestHostsCommandWarnsOfAnOldRestic(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\necho restic 0.12.1 compiled with go\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	Run(t, Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		note := func() string {
			Sleep(2 * time.Minute)
			var hosts []api.Host
			m.must("hosts", m.Get(t.Context(), "/v1/hosts", nil, &hosts))
			return hosts[0].Note
		}
		unused := note()
		m.setSecret("password")
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{BackupTargets: []intent.BackupTarget{{Name: "nas", Repository: dir, Password: "pw"}}}}, nil)
		if used := note(); unused != "" || !strings.Contains(used, "restic 0.12.1 is too old") {
			t.Errorf("the note is %q without a target, and %q with one", unused, used)
		}
	})
}

func TestBackupsAreVerifiedOnSchedule(t *testing.T) {
	restictest.Need(t)
	t.Setenv("PATH", restictest.HurriedPath(t))
	Run(t, Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		n := declareNAS(t, m, restictest.Quick(t))
		db, verify := App("db", 1), &intent.Verify{Schedule: "*/10 * * * *", FilesOnly: true}
		db.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas", Schedule: "@yearly", Verify: verify}}}
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 1)
		n.write("first")
		n.backUp("")
		first := n.await(11*time.Minute, "the first proof", func(d topology.CopyData) bool { return d.Backup.Proof.Number != 0 }).Backup
		if first.Proof.Snapshot != first.Snapshot || first.Proof.FilesOnly == "" || first.Proof.Proved.Minute() != 10 {
			t.Fatalf("%+v", first)
		}

		mount := n.unmount()
		failed := n.await(11*time.Minute, "a failed proof", func(d topology.CopyData) bool { return d.Backup.Proof.Why != "" }).Backup.Proof
		troubles, err := n.c.Troubles(t.Context())
		if !failed.Proved.Equal(first.Proof.Proved) || !strings.Contains(fmt.Sprint(troubles), "did not pass the proof") {
			t.Fatalf("%+v; troubles: %+v, %v", failed, troubles, err)
		}
		mount()
		n.await(11*time.Minute, "a proof that passes", func(d topology.CopyData) bool { return d.Backup.Proof.Why == "" })
	})
}
