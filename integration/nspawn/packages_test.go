//go:build linux

package nspawn

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// packagedProgram reads its package by the absolute path, as interpreters do, and ends if it cannot.
const packagedProgram = `#!/bin/sh
dir=$(dirname "$0")
while cat "$dir/.env" >/dev/null || exit 1; do
	echo "$GANGLION_START has $PW" >&2
	[ "$1" = once ] && exit
	sleep 0.2
done
`

// packagedApps all run from one package, but for stranger.
const packagedApps = `
app "web" {
  run {
    artifact = "/opt/pkg"
    before   = ["./run", "once"]
    command  = ["./run"]
  }
  check "exec" { command = ["./run", "once"] }
}
app "keyed" {
  run {
    artifact = "/opt/pkg"
    command  = ["./run"]
  }
  secret "pw" { env = "PW" }
  file "conf" { source = "/opt/conf" }
}
app "named" {
  run {
    artifact = "/opt/pkg"
    command  = ["./run"]
    user     = "daemon"
  }
}
app "single" {
  singleton = true
  run {
    artifact = "/opt/pkg"
    command  = ["./run"]
  }
}
app "stranger" {
  run { command = ["sleep", "1000000"] }
}
`

const markedSecret = "marked-secret-value"

func (a agent) applyPackagedApps(more string) {
	a.t.Helper()
	a.must("mkdir", "-p", "/opt/pkg")
	a.writeFile("/opt/pkg/run", packagedProgram, 0o755)
	a.writeFile("/opt/pkg/.env", "marked-file\n", 0o600)
	a.writeFile("/opt/conf", "marked-file\n", 0o644)
	a.must("sh", "-c", "printf "+markedSecret+" | ganglion secret set pw")
	a.must("ganglion", "apply", a.file(packagedApps+more))
}

// readsMarkedFile reports whether a command prefix, such as a change of user, can read any marked file of the agent.
func (a agent) readsMarkedFile(as ...string) bool {
	a.t.Helper()
	files := strings.Fields(a.must("grep", "-rlx", "-D", "skip", "marked-file", "/var/lib/ganglion"))
	out, _ := a.try(slices.Concat(as, []string{"sh", "-c", `echo tried; cat "$@" 2>&1; true`, "-"}, files)...)
	if !strings.Contains(out, "tried") {
		a.t.Fatalf("%v did not run: %s", as, out)
	}
	return strings.Contains(out, "marked-file")
}

func asUser(id string) []string {
	return []string{"setpriv", "--reuid", id, "--regid", id, "--clear-groups"}
}

func asCopy(app string) []string { return []string{"ganglion", "exec", app, "--"} }

func (a agent) checkOnlyCopiesReadTheirFiles() {
	a.t.Helper()
	a.await("the packages to be closed", func() error {
		if a.readsMarkedFile(asUser("65534")...) {
			return errors.New("nobody reads a marked file")
		}
		return nil
	})
	for app, want := range map[string]bool{"web": true, "keyed": true, "named": true, "single": true, "stranger": false} {
		a.pid(app)
		if got := a.readsMarkedFile(asCopy(app)...); got != want {
			a.t.Errorf("the copy of %s reads a marked file: %t, want %t", app, got, want)
		}
	}
}

// awaitJournal waits for a line in the journal of an app.
func (a agent) awaitJournal(app, line string, flags ...string) {
	a.t.Helper()
	a.await(fmt.Sprintf("%q in the journal of %s", line, app), func() error {
		if out := a.must(append([]string{"journalctl", "-o", "cat", "-t", app}, flags...)...); !strings.Contains(out, line) {
			return errors.New(out)
		}
		return nil
	})
}

// checkSystemdRestartsCopiesWithoutAnAgent also restarts the collector.
func (a agent) checkSystemdRestartsCopiesWithoutAnAgent() {
	a.t.Helper()
	pids := map[string]int{"web": a.pid("web"), "keyed": a.pid("keyed"), "named": a.pid("named")}
	a.kill()
	a.must("systemctl", "kill", "--signal=KILL", "ganglion.collector-*")
	for app, pid := range pids {
		a.must("kill", "-KILL", strconv.Itoa(pid))
		a.awaitJournal(app, "2 has")
	}
	a.awaitJournal("keyed", "2 has [secret pw]")
}

func TestOnlyTheCopiesOfAnAppReadItsPackage(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"systemd", "process"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			a := startMesh(t, "--driver", driver)
			a.applyPackagedApps(`
app "job" {
  once = true
  run {
    artifact = "/opt/pkg"
    command  = ["./run", "once"]
  }
}
app "forks" {
  run {
    artifact = "/opt/pkg"
    command  = ["/bin/sh", "-c", "setpriv --reuid 2 --regid 2 --clear-groups sleep 1000000; exit 1"]
    user     = "root"
  }
  check "exec" { command = ["/bin/sh", "-c", "setpriv --reuid 2 --regid 2 --clear-groups cat $PWD/.env"] }
}`)
			a.checkOnlyCopiesReadTheirFiles()
			a.must("ganglion", "run", "web", "--", "./run", "once")

			for _, app := range []string{"named", "keyed"} {
				user := asUser(a.must(append(asCopy(app), "id", "-u")...))
				before := a.readsMarkedFile(user...)
				a.must("ganglion", "stop", app)
				if after := a.readsMarkedFile(user...); !before || after {
					t.Errorf("the user of %s reads a marked file: %t before the stop, %t after it", app, before, after)
				}
				a.must("ganglion", "start", app)
			}
			if a.must("ganglion", "stop", "forks"); a.readsMarkedFile(asUser("2")...) {
				t.Error("the user to whom a stopped copy has switched reads a marked file")
			}
			a.back("web", a.shoot("web"))
			a.checkOnlyCopiesReadTheirFiles()
		})
	}
}

func TestJournalHasNoSecretWithOrWithoutAnAgent(t *testing.T) {
	t.Parallel()
	a := startMesh(t)
	a.applyPackagedApps("")
	a.awaitJournal("keyed", "1 has [secret pw]")
	a.checkSystemdRestartsCopiesWithoutAnAgent()
	if strings.Contains(a.must("journalctl", "-o", "cat"), markedSecret) {
		t.Error("the journal has the secret")
	}
}

func TestUpgradeClosesPackagesAndMasksTheJournalUnderRunningCopies(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"systemd", "process"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			a := newAgent(t, Boot(t, Options{}), []string{"--driver", driver})
			a.CopyIn(t, rig.Released(t, rig.LastRelease), "/usr/bin/ganglion", 0o755)
			a.begin()
			a.applyPackagedApps(`
app "switches" {
  run {
    artifact = "/opt/pkg"
    command  = ["/bin/sh", "-c", "setpriv --reuid 2 --regid 2 --clear-groups $PWD/run; exit 1"]
    user     = "root"
  }
}`)
			if !a.readsMarkedFile(asUser("65534")...) {
				t.Fatal("the last release has closed the package already")
			}
			pids := map[string]int{}
			for _, app := range []string{"web", "keyed", "named", "single", "switches"} {
				pids[app] = a.pid(app)
			}

			if err := os.Remove(a.Path("/usr/bin/ganglion")); err != nil { // it is still running
				t.Fatal(err)
			}
			a.CopyIn(t, tiertest.Program(t, "cmd/ganglion"), "/usr/bin/ganglion", 0o755)
			a.must("systemctl", "restart", "ganglion.service")
			a.awaitMesh()
			a.checkOnlyCopiesReadTheirFiles()
			if !a.readsMarkedFile(asUser("2")...) {
				t.Error("the user to whom a running copy has switched has lost the package")
			}
			for app, pid := range pids {
				if now := a.pid(app); now != pid {
					t.Errorf("%s was restarted: process %d, now %d", app, pid, now)
				}
			}
			if driver == "systemd" {
				a.awaitJournal("keyed", "1 has [secret pw]")
				a.checkSystemdRestartsCopiesWithoutAnAgent()
			}
		})
	}
}
