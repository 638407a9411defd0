package integration

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"aead.dev/minisign"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

// lostTarget comes in one apply with the apps, so the backup of the mesh is older than all their files.
const lostTarget = `backup_target "disk" {
  repository = %q
  password   = "restic-password"
  check      = "@yearly"
  mesh { schedule = "@yearly" }
}
`

// lostApp takes the name, more fields, and the fields of the volume.
const lostApp = `app %q {
  %s
  run {
    artifact = "./program"
    command  = ["./run"]
  }
  secret "word" { env = "WORD" }
  update { healthy_for = "100ms" }
  volume "data" {
    %s
  }
}
`

const lostBackup = `mirror { max_pause = "30s" }
    backup {
      to       = "disk"
      schedule = "@yearly"
    }`

// gatedRestic stands before restic in PATH. While its directory has the file gate-ARGUMENT, it
// marks that and waits.
const gatedRestic = `#!/bin/sh
for arg; do
  gate=${0%%/*}/gate-${arg#/}
  while [ -e "$gate" ]; do touch "$gate.reached"; sleep 0.05; done
done
exec %s "$@"
`

// TestLostMeshIsRebuiltFromBackupsOnNewHosts loses a mesh of two hosts, and brings it back on new hosts of the same
// names. The command is killed twice on its way.
func TestLostMeshIsRebuiltFromBackupsOnNewHosts(t *testing.T) {
	t.Parallel()
	repository := restictest.Quick(t)
	rows, emptyStarts := loseMesh(t, repository)
	before, _ := os.ReadFile(emptyStarts)

	r := rig.New(t, 2)
	h, second := r.Hosts[1], r.Hosts[0] // node/0 arrives on the host that has the name of the home of node/1
	restic, _ := exec.LookPath("restic")
	h.File("restic", fmt.Sprintf(gatedRestic, restic))
	r.Env = []string{"PATH=" + h.Dir + ":" + os.Getenv("PATH"), "GANGLION_ADDR=unix:" + h.Socket()}
	h.StartAgent()
	line := []string{"recover", "--from", repository, "--password-file", h.File("password", restictest.Password+"\n")}
	says := func(code int, args []string, texts ...string) {
		t.Helper()
		out, errs, got := h.CLI(args...)
		for _, text := range texts {
			if got != code || !strings.Contains(out+errs, text) {
				t.Fatalf("ganglion %s: exit %d, want %d and %q in\n%s%s", strings.Join(args, " "), got, code, text, out, errs)
			}
		}
	}
	says(1, []string{"recover", "--from", repository, "--password-file", h.File("other", "another one")}, "the password is wrong")
	says(2, line, "Mesh test returns", "+ app db", "db/0 gets its backup", "unsaved/0 has no backup", "--yes")
	says(1, []string{"leave", "--yes"}, "is in no mesh")

	line = append(line, "--yes")
	for _, step := range []string{"packages", "restore"} {
		gate := h.File("gate-"+step, "")
		cmd := h.Start(r.Env, "recover.log", h.Binary, line...)
		rig.Await(t, func() error {
			_, err := os.Stat(gate + ".reached")
			return err
		})
		if err := errors.Join(cmd.Process.Kill(), os.Remove(gate)); err != nil {
			t.Fatal(err)
		}
	}
	says(1, line, "has its declarations", "node/0: has its data", "node/1 waits", "join another host", "unsaved/0 waits", "run the command again")

	second.StartAgent()
	second.Must("join", h.Addr, "--token", strings.TrimSpace(h.Must("token", "create")))
	r.AwaitHosts(2)
	awaitOutput(t, h, "ganglion backup restore node/1", "status", "node")
	awaitOutput(t, h, "ganglion backup restore node/1", "why", "node")
	awaitOutput(t, h, "ganglion move unsaved/0", "why", "unsaved")
	h.Must("delete", "unsaved", "--yes")
	says(0, line, "node/1: has its data on h1")
	says(0, line, "wait for their data: 0")

	awaitReady(t, h, "db", 1)
	awaitReady(t, h, "node", 2)
	for id, row := range rows {
		awaitOutput(t, h, row+"sesame", "exec", id, "--", "sh", "-c", "cat $STATE_DIR/row; echo $WORD")
	}
	if after, _ := os.ReadFile(emptyStarts); string(after) != string(before) {
		t.Errorf("copies started empty: %s", after[len(before):])
	}
	says(0, []string{"mesh"}, "must be signed by release", "10.250.0.0/24", "workers=opt-in", "confined_reach=own")
	says(0, []string{"artifact", "list"}, "release")
	says(0, []string{"image", "list"}, "spare:1")
}

// loseMesh runs a mesh until its backups are made, and destroys it. It returns the row in the volume
// of each copy with a backup, and the file in which copies note a start without one.
func loseMesh(t *testing.T, repository string) (rows map[string]string, emptyStarts string) {
	r := rig.New(t, 2)
	r.Start()
	h := r.Hosts[0]

	emptyStarts = h.File("empty-starts", "")
	if err := errors.Join(os.Chmod(emptyStarts, 0o666), os.Mkdir(filepath.Join(h.Dir, "program"), 0o755)); err != nil {
		t.Fatal(err)
	}
	h.File("program/run", "#!/bin/sh\ncd $STATE_DIR\n[ -e row ] || { echo $PWD >>"+emptyStarts+"; echo row of $$ >row; }\nexec sleep 100000\n")
	for name, value := range map[string]string{"restic-password": restictest.Password, "word": "sesame"} {
		if out, err := setSecret(t, h, name, value); err != nil {
			t.Fatal(out, err)
		}
	}
	if out, err := commandOn(t.Context(), h, "sh", "-c", `ganglion image push spare:1 <"$0"`, images.Archive(t, "static")).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	public, secret, err := minisign.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}

	h.Must("mesh", "set", "service_range=10.250.0.0/24")
	h.Must("mesh", "set", "workers=opt-in")
	h.Must("mesh", "set", "confined_reach=own")
	h.Must("artifact", "trust", "release", h.File("release.pub", public.String()))
	h.Must("artifact", "policy", "required")
	h.File("program.minisig", string(minisign.Sign(secret, []byte(h.Must("artifact", "push", filepath.Join(h.Dir, "program"))))))

	h.Must("apply", h.File("apps.hcl", fmt.Sprintf(lostTarget, repository)+
		fmt.Sprintf(lostApp, "db", "singleton = true", "on_loss = \"empty\"\n"+lostBackup)+
		fmt.Sprintf(lostApp, "node", "per_host = true", lostBackup)+
		fmt.Sprintf(lostApp, "unsaved", "", "")))
	rows = map[string]string{}
	for _, id := range []string{"db/0", "node/0", "node/1"} {
		rows[id] = h.Must("exec", id, "--", "sh", "-c", "until [ -s $STATE_DIR/row ]; do sleep 0.05; done; cat $STATE_DIR/row")
	}

	h.Must("backup", "now", "db")
	h.Must("backup", "now", "node")
	rig.Await(t, func() error {
		var m api.Mesh
		if err := h.Get("/v1/mesh", &m); err != nil || len(m.BackupChores) != 2 || m.BackupChores[1].Successes == 0 {
			return fmt.Errorf("no backup of the mesh: %+v, %v", m.BackupChores, err)
		}
		return nil
	})

	for _, h := range r.Hosts {
		h.Crash()
	}
	return rows, emptyStarts
}
