package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestBackupListShowsWhatItCanRead(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/backups", api.Backups{
		Backups: []api.Backup{{Target: "nas", ID: "0123abcd", Copy: "db/0\x1b[2J", Taken: time.Unix(1e9, 0)}},
		Targets: []api.BackupTarget{
			{Name: "nas", OtherMeshes: []string{"old"}, Chores: []api.BackupChore{{Target: "nas", Kind: topology.ChoreCheck, Why: "the disk is full"}}},
			{Name: "s3", Error: "the password is wrong"},
		},
	})
	r := f.run("backup", "list", "db")
	for _, text := range []string{"2001-09-09T01:46:40Z", "0123abcd", "failed", "nas, check: the disk is full"} {
		if !strings.Contains(r.out, text) || strings.Contains(r.out, "\x1b") {
			t.Errorf("want %q and no escape in %q", text, r.out)
		}
	}
	want(t, "errors", r.errs, "nas also has backups of other meshes: old; --mesh NAME lists them\nbackup target s3: the password is wrong\n")
	if asked, _ := f.request("/v1/backups"); r.code != exitFailed || asked.URL.RawQuery != "of=db" {
		t.Errorf("exit code %d, query %s", r.code, asked.URL.RawQuery)
	}
}

func TestBackupCheckWaitsForItsOwnOutcome(t *testing.T) {
	before := api.BackupChore{Target: "nas", Kind: topology.ChoreCheck, Running: true, Tried: time.Unix(1e9, 0), Successes: 1}
	for text, change := range map[string]func(*api.BackupChore){
		"nas: no errors found":             func(c *api.BackupChore) { c.Successes++ },
		"backup target nas: it is damaged": func(c *api.BackupChore) { c.Failures, c.Why = 1, "it is damaged" },
		"the leader or the target has":     func(*api.BackupChore) {},
	} {
		after := before
		after.Running = false
		change(&after)
		f := newFakeAgent(t)
		f.answer("POST /v1/backup-targets/nas/check", before)
		f.answers("GET /v1/mesh", api.Mesh{BackupChores: []api.BackupChore{before}}, api.Mesh{BackupChores: []api.BackupChore{after}})
		if r := f.run("backup", "check", "nas"); !strings.Contains(r.out+r.errs, text) || (r.code == 0) != (after.Successes == 2) {
			t.Errorf("want %q: %+v", text, r)
		}
	}
}
