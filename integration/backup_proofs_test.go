//go:build linux

package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	sleeps   = `run { command = ["sleep", "100000"] }`
	rowsDump = `dump {
  command = ["sh", "-c", "echo header; cat $STATE_DIR/rows || true"]
  restore = ["sh", "-c", "sed 1d >$STATE_DIR/rows"]
}
`
)

// backUp makes a backup of an app with one copy, and returns its id.
func (m savingMesh) backUp(h *rig.Host, app string) string {
	m.t.Helper()
	_, rest, _ := strings.Cut(m.says(h, 0, "backed up to disk as ", "backup", "now", app), "backed up to disk as ")
	return strings.Fields(rest)[0]
}

func TestLastVerifiedBackupSurvivesRetention(t *testing.T) {
	t.Parallel()
	const fields = rowsDump + `keep { last = 1 }
verify { command = ["sh", "-c", "grep -q order $STATE_DIR/rows"] }`
	m := newSavingMesh(t, 1)
	h := m.start(fmt.Sprintf(dumpedApp, "db", sleeps, fields))
	m.inState(h, "db", "echo order >rows", "")
	proved := m.backUp(h, "db")
	h.Must("backup", "verify", "db")

	m.inState(h, "db", ": >rows", "")
	m.backUp(h, "db")
	failed := m.backUp(h, "db")
	m.says(h, 1, "verify.command has failed", "backup", "verify", "db")
	h.Must("backup", "check")
	if left := m.backups(h, "db"); len(left) != 2 || left[0].ID != proved || left[1].ID != failed {
		t.Errorf("want the proved backup %s and the last one, %s; the check has left %+v", proved, failed, left)
	}

	verdict := "backup " + failed + " has failed its proof; the last one that passed is --id " + proved
	m.says(h, 1, verdict+"; nothing was changed", "backup", "restore", "db", "--yes")
	m.says(h, 0, "warning: "+verdict, "backup", "restore", "db", "--id", failed, "--yes")
	if out := m.says(h, 0, "has its data", "backup", "restore", "db", "--id", proved, "--yes"); strings.Contains(out, "failed its proof") {
		t.Errorf("the restore of the proved backup says\n%s", out)
	}
	m.inState(h, "db", "echo [$(cat rows)]", "[order]")

	// A later backup that passes does not clear the one that failed.
	m.backUp(h, "db")
	h.Must("backup", "verify", "db")
	m.says(h, 0, "failed the proof: "+failed, "backup", "list", "db")
}

func TestSkippedVerifyCommandDoesNotCountAsPassed(t *testing.T) {
	t.Parallel()
	const needsCache = `after = ["cache"]
run {
  command = ["sleep", "100000"]
  env     = { CACHE = "${app.cache.tcp}" }
}`
	const cache = `app "cache" {
  ` + sleeps + `
  port "tcp" {}
  update { healthy_for = "100ms" }
}
`
	m := newSavingMesh(t, 1)
	h := m.start(cache)
	declare := func(method, verify string) string {
		return h.File("db.hcl", fmt.Sprintf(dumpedApp, "db", needsCache, method+"verify {\n"+verify+"\n}"))
	}

	const cannotRun = "app db: verify.command cannot run, because it needs other apps"
	file := declare(rowsDump, `command = ["false"]`)
	if out, errs, _ := h.CLI("plan", file); !strings.Contains(out+errs, cannotRun) {
		t.Errorf("plan says\n%s%s", out, errs)
	}
	if out := m.says(h, 0, "", "apply", file); !strings.Contains(out, cannotRun) {
		t.Errorf("apply says\n%s", out)
	}
	m.backUp(h, "db")
	m.says(h, 1, "verify.command did not run", "backup", "verify", "db")
	m.says(h, 0, "never; verify.command did not run", "volume", "list")
	const trouble = "The last proof of db/0 did not run verify.command"
	m.says(h, 0, trouble, "status")
	m.says(h, 0, "set verify.files_only", "why", "db")

	// The command reads a dump from its standard input.
	if out := m.says(h, 0, "", "apply", declare(rowsDump,
		"files_only = true\n"+`command = ["grep", "-q", "order", "/dev/stdin"]`)); strings.Contains(out, "cannot run") {
		t.Errorf("apply says\n%s", out)
	}
	m.says(h, 1, "verify.command has failed: exit 1", "backup", "verify", "db")
	m.inState(h, "db", "echo order >rows", "")
	m.backUp(h, "db")
	m.says(h, 0, "verify.command has passed on its files", "backup", "verify", "db")
	if out := h.Must("status"); strings.Contains(out, trouble) {
		t.Errorf("after a pass, status says\n%s", out)
	}

	// It finds other files where the app has them, and changes none of the app's.
	const script = `test $(ls /sys/class/net) = lo; cd $STATE_DIR; grep -q order rows; echo proved >rows`
	h.Must("apply", declare("files = true\n", fmt.Sprintf("files_only = true\ncommand = [\"sh\", \"-ec\", %q]", script)))
	m.backUp(h, "db")
	m.says(h, 0, "verify.command has passed on its files", "backup", "verify", "db")
	m.inState(h, "db", "echo [$(cat rows)]; echo none >rows", "[order]")
	m.backUp(h, "db")
	m.says(h, 1, "verify.command has failed", "backup", "verify", "db")
	m.noScratchIsLeft(h)
}

func TestVerifyFailsIfTheLastBackupIsMissing(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start(fmt.Sprintf(dumpedApp, "db", sleeps, rowsDump))
	m.backUp(h, "db")
	last := m.backUp(h, "db")
	m.awaitBackupOfMesh(h) // its lock would make forget fail
	m.restic("/", "forget", last)

	m.says(h, 1, "lacks the last backup, "+last, "backup", "verify", "db")
	m.backUp(h, "db")
	h.Must("backup", "verify", "db")
}

// fewestFreeInodes returns the lowest number of free inodes that the file system of dir has while f runs.
func fewestFreeInodes(t *testing.T, dir string, f func()) (fewest uint64) {
	done := make(chan struct{})
	var watching sync.WaitGroup
	defer watching.Wait()
	defer close(done)
	fewest = 1 << 62
	watching.Go(func() {
		for st := new(unix.Statfs_t); unix.Statfs(dir, st) == nil && sleep.For(t.Context(), time.Millisecond); {
			select {
			case <-done:
				return
			default:
				fewest = min(fewest, st.Ffree)
			}
		}
	})
	f()
	return
}

// idleApp takes the name of its host.
const idleApp = `app "idle" {
  ` + sleeps + `
  place { hosts = [%q] }
  update { healthy_for = "1s" }
}
`

func TestBackupVerificationDoesNotExhaustTheInodesOfTheDisk(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 2)
	disk := m.Hosts[0].DataDir()
	if err := os.Mkdir(disk, 0o711); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=1g,nr_inodes=3000,mode=711"); err != nil {
		t.Skip("needs to mount a tmpfs: ", err)
	}
	t.Cleanup(func() { unix.Unmount(disk, unix.MNT_DETACH) })

	const fills = `verify { command = ["sh", "-ec", "cd $STATE_DIR; for n in $(seq 300); do touch $(seq -f $n-%g 10); sleep 0.1; done"] }`
	h := m.start(fmt.Sprintf(dumpedApp, "mail", sleeps, "files = true\nverify { files_only = true }"),
		fmt.Sprintf(dumpedApp, "greedy", sleeps, "files = true\n"+fills))
	m.inState(h, "mail", "touch $(seq 1800)", "")
	m.inState(h, "greedy", "touch first", "")
	for _, app := range []string{"mail", "greedy"} {
		m.backUp(h, app)
		var out string
		fewest := fewestFreeInodes(t, disk, func() { _, out, _ = h.CLI("backup", "verify", app) })
		if fewest == 0 || !strings.Contains(out, "too few free inodes") {
			t.Errorf("the proof of %s leaves %d inodes, and says\n%s", app, fewest, out)
		}
	}

	// The lack of inodes says nothing about the backup, and another host has enough.
	if out := m.says(h, 0, "mail/0", "backup", "list", "mail"); strings.Contains(out, "failed the proof") {
		t.Errorf("the list says\n%s", out)
	}
	other := m.join()
	h.Must("apply", h.File("idle.hcl", fmt.Sprintf(idleApp, other.Name))) // once that is ready, the host has reported its disk
	h.Must("backup", "verify", "mail")
}

// The service web is pruned, and api takes over its volume.
func TestBackupCommandsAcceptTheComposeServiceThatTookOverAVolume(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start()
	p := mountsProject{t, h}
	p.sh(`ganglion image push site <"$1"`)
	apply := func(service, path, verify string) string {
		p.File("shop/compose.yaml", fmt.Sprintf(`x-ganglion: {update: {healthy_for: 100ms}}
volumes: {uploads: {x-ganglion: {backup: {to: disk, schedule: "@yearly", files: true, verify: {%s}}}}}
services: {%s: {image: site, command: [sleep, "100000"], volumes: ["uploads:%s"]}}
`, verify, service, path))
		return p.sh("ganglion apply compose.yaml --prune --yes")
	}
	inAPI := func(script, want string) {
		t.Helper()
		m.says(h, 0, want, "exec", "shop/api", "--", "sh", "-ec", script)
	}
	apply("web", "/up", "")
	h.Must("exec", "shop/web", "--", "sh", "-c", "echo cat >/up/photo")
	apply("api", "/files", "")

	id := m.backUp(h, "shop/api")
	m.says(h, 0, id, "backup", "list", "shop/api")
	m.says(h, 0, "in disk", "volume", "list", "shop/api")
	m.says(h, 0, "uploads/photo", "backup", "files", "shop/api:uploads")
	laptop := filepath.Join(t.TempDir(), "photo")
	h.Must("backup", "cp", "shop/api:/files/photo", laptop)
	if text, err := os.ReadFile(laptop); string(text) != "cat\n" {
		t.Errorf("the photo has %q: %v", text, err)
	}
	for _, name := range []string{"shop/api", "shop/web"} {
		m.says(h, 0, "not started, because it only keeps volumes for other apps", "backup", "verify", name)
	}

	inAPI("echo dog >/files/photo", "")
	h.Must("backup", "restore", "shop/api", "--yes")
	awaitReady(t, h, "shop-api", 1)
	inAPI("cat /files/photo", "cat")

	if out := apply("api", "/files", `command: "grep -q cat /files/photo"`); !strings.Contains(out, "verify.command cannot run") {
		t.Errorf("apply says\n%s", out)
	}
	m.says(h, 1, "verify.command did not run", "backup", "verify", "shop/api")
	apply("api", "/files", `files_only: true, command: "grep -q cat /files/photo"`)
	m.says(h, 0, "verify.command has passed on its files", "backup", "verify", "shop/api")
	inAPI("echo dog >/files/photo", "")
	m.backUp(h, "shop/api")
	m.says(h, 1, "verify.command has failed", "backup", "verify", "shop/api")
}

// A proof runs as nobody, who must not get the package.
func TestProofReadsThePackageOfItsAppByAGroupOfItsOwn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "run"), []byte("#!/bin/sh\nexec \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	run := fmt.Sprintf("run {\nartifact = %q\ncommand = [\"./run\", \"sleep\", \"100000\"]\n}", dir)
	const fields = rowsDump + `verify { command = ["sh", "-c", "./run true && id -G | grep -qw 65529"] }`
	m := newSavingMesh(t, 1)
	h := m.start(fmt.Sprintf(dumpedApp, "db", run, fields))
	m.inState(h, "db", "echo order >rows", "")
	m.backUp(h, "db")
	h.Must("backup", "verify", "db")
}
