//go:build linux

package nspawn

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
)

// writerApp appends a line to a private file in its volume at each start, and ends if it cannot.
const writerApp = `
app "%s" {
  run {
    %s
    command = ["sh", "-ec", "umask 77; mkdir -p /srv/data/d; id -u >>/srv/data/d/users; exec sleep 1000"]
  }
  %s
  check "process" {}
  stop { signal = "SIGKILL" }
  update { healthy_for = "1s" }
}`

const dataVolume = `volume "files" { path = "/srv/data" }`

func TestVolumeFilesSurviveAUserChangeAndDetachingNeedsConfirmation(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"systemd", "process"} {
		t.Run(driver, func(t *testing.T) {
			a := agent{Host: Boot(t, Options{Disk: dataDir}), t: t}
			startPackagedAgent(t, a.Host, "--driver", driver)
			a.CopyIn(t, images.Archive(t, "redis"), "/tmp/image.tar", 0o644)
			const image = "image = \"./image.tar\"\nnetwork = \"host\"\nexpose = false\n"
			for app, c := range map[string]struct {
				run   string
				users [2]string
			}{"plain": {"", [2]string{"daemon", "bin"}}, "image": {image, [2]string{"1", "2"}}} {
				as := func(user string) string {
					return a.file(fmt.Sprintf(writerApp, app, c.run+`user = "`+user+`"`, dataVolume))
				}
				a.must("ganglion", "apply", as(c.users[0]))
				a.says("gets another user", "plan", as(c.users[1]))
				a.must("ganglion", "apply", as(c.users[1]))
				a.must("ganglion", "rollback", app)
				a.says("1\n2\n1", "exec", app, "--", "cat", "/srv/data/d/users")
			}

			bare := a.file(fmt.Sprintf(writerApp, "image", image, ""))
			a.says("would no longer see its files in /srv/data", "plan", bare)
			a.refuses("keep "+dataVolume, "apply", bare)
			a.must("ganglion", "apply", "--yes", bare)
			a.must("ganglion", "exec", "image", "--", "sh", "-c", "head -c 3000000 /dev/zero >/srv/data/large")
			a.says(`3 MB of scratch files on `+a.Name+`, most of them in "/srv/data"`, "status", "image")
			a.must("ganglion", "stop", "image") // as process 1, sleep would ignore the signal of the shutdown
		})
	}
}

func TestRestoredAppWaitsForItsData(t *testing.T) {
	t.Parallel()
	old, fresh := startMesh(t), startMesh(t)
	old.must("ganglion", "apply", old.file(fmt.Sprintf(writerApp, "db", "", dataVolume)))
	old.says("would no longer see", "plan", old.file(fmt.Sprintf(writerApp, "db", "", ""))) // the mesh knows of the files
	old.must("ganglion", "snapshot", "save", "/tmp/mesh.snap")
	fresh.CopyIn(t, old.Path("/tmp/mesh.snap"), "/tmp/mesh.snap", 0o600)

	if out := fresh.must("sh", "-c", "ganglion snapshot restore --new-mesh --yes /tmp/mesh.snap 2>&1"); !strings.Contains(out,
		"the data of db/0 was on "+old.Name) {
		t.Fatalf("restore prints %s", out)
	}
	fresh.says("waits for "+old.Name+", which has its data", "why", "db")
	fresh.must("ganglion", "move", "db", fresh.Name, "--restore")
	const dir = dataDir + "/apps/db/0/volumes/files"
	fresh.says(dir+" is gone. Put its files back with ganglion cp", "status", "db")
	fresh.refuses("its data is missing", "restart", "db/0")
	if started := fresh.told("app.db.>", "started"); len(started) > 0 {
		t.Fatalf("db has started without its data: %v", started)
	}
	fresh.must("sh", "-ec", "mkdir -p $0/d; echo backup >$0/d/users", dir)
	fresh.must("ganglion", "restart", "db/0")
	fresh.says("backup\n6", "exec", "db", "--", "cat", "/srv/data/d/users")
}
