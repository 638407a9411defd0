//go:build linux

package systemd

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestServiceIsRestartedOnlyAfterFailure: PID 1 restarts it after a failure and not after a success, with and
// without an agent.
func TestServiceIsRestartedOnlyAfterFailure(t *testing.T) {
	needSystemd(t)
	for n, watched := range []bool{true, false} {
		dir := dataDir(t)
		d := fresh(t, dir)
		s := job(n, `test "$(wc -l <"$STATE_DIR/starts")" = 2`)
		s.Once, s.MayEnd, s.SelfHeal = false, true, true
		h := start(t, d, s, 1)
		if !watched {
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
		}
		release(t, d, h)
		waittest.Until(t, "the success", func() bool { return property1(t, h.(*handle).unit, "SubState") == "exited" })
		var last workload.Exit
		if watched {
			for last = range h.Exited() { //nolint:revive // the last one counts
			}
		} else {
			var ends []workload.StoredExit
			if d, ends = reopen(t, d, dir); len(ends) != 1 || ends[0].Instance.Start != 2 {
				t.Fatalf("ends: %+v", ends)
			}
			last = ends[0].Exit
		}
		if got := starts(t, d, s.ID); !last.Succeeded() || last.Successor != nil || len(got) != 2 {
			t.Errorf("watched %t: last exit %+v after the starts %v", watched, last, got)
		}
		d.Forget(s.ID)
		gone(t, d, dir)
	}
}

func TestUnitShowsNoSecretOfItsCommand(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	s := specOf("web", 0, append(sh("sleep 1000; true"), "--password="+workload.SecretPlaceholder("pw")))
	s.Secrets = []workload.Secret{{Name: "pw", Value: []byte("hunter2")}}
	unit := start(t, d, s, 1).(*handle).unit
	shown, err1 := exec.Command("systemctl", "show", unit).Output()
	file, err2 := exec.Command("systemctl", "cat", unit).Output()
	if text := string(slices.Concat(shown, file)); err1 != nil || err2 != nil || strings.Contains(text, "hunter2") || !strings.Contains(text, "--password=") {
		t.Errorf("%v, %v:\n%s", err1, err2, text)
	}
}

// PID 1 may skip the state in which the second process ran.
func TestLastExitIsReportedForAUnitThatStaysActiveAfterExit(t *testing.T) {
	tr, now := exitTracker{firstStartNumber: 1, selfHeals: true, svc: serviceState{mainPID: 7, lastPID: 7, startUSec: 1}}, time.Now()
	tr.begin()
	tr.observeServiceState(serviceState{lastPID: 7, startUSec: 1, exitUSec: 2, code: cldExited, status: 1}, now)
	tr.observeServiceState(serviceState{lastPID: 8, startUSec: 3, exitUSec: 4, code: cldExited, restarts: 1}, now)
	if r := tr.observeUnitState(unitState{active: "active", sub: "exited", changedUSec: 4}, now); r == nil || !r.exit.Succeeded() || r.successor.pid != 0 {
		t.Errorf("report: %+v", r)
	}
}

func TestShellFillsInTheSecretsOfACommand(t *testing.T) {
	const value = " '\"$x;`\n\\"
	spec := workload.Spec{Secrets: []workload.Secret{{Name: "db-pw", Value: []byte(value)}}}
	argv := append(sh(`printf %s "$0"; ! env | grep _ARG_`), "a'"+workload.SecretPlaceholder("db-pw")+"z")
	start := execStartFor(argv[0], argv, spec)
	cmd := exec.Command(start.Path, start.Argv[1:]...)
	cmd.Env = append(secretArgumentEnv(spec, argv), "PATH="+workload.PlainPath)
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "a'"+value+"z" || strings.ContainsAny(start.Argv[2], "$;\x00") {
		t.Errorf("%q says %q: %v", start.Argv, out, err)
	}
}
