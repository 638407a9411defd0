package integration

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// trio declares three copies with one static port, so that each needs a host of its own.
func trio(version string) string {
	return fmt.Sprintf("app \"web\" {\n  count = 3\n  run {\n    command = [\"/bin/sleep\", %q]\n  }\n"+
		"  port \"http\" {\n    static = 8090\n  }\n  update {\n    healthy_for = \"1s\"\n  }\n}\n", version)
}

// otherApps declares a per_host app, an app with a volume and a job. A singleton would add
// the wait for its lease; TestCommandsEndPromptlyWhileAHostIsOffOrDrained covers it in virtual time.
func otherApps(version string) string {
	return fmt.Sprintf(`
app "each" {
  per_host = true
  run { command = ["/bin/sleep", %[1]q] }
  update { healthy_for = "1s" }
}
app "db" {
  volume "data" {}
  run { command = ["/bin/sleep", %[1]q] }
  update { healthy_for = "1s" }
}
app "job" {
  once = true
  run { command = ["/bin/true", %[1]q] }
}
`, version)
}

// With one of three hosts off, drained or removed, each command does the possible part of its
// work within seconds, and prints the part that remains.
func TestCommandsDoWhatTheyCanAndReportTheRestWhileAHostIsOff(t *testing.T) {
	t.Parallel()
	r := startMesh(t, 3, 3) // the leader refuses volumes until it knows the level of every voter
	h, off := r.Hosts[0], r.Hosts[2]
	run := func(want int, text string, args ...string) string {
		t.Helper()
		begun := time.Now()
		out, errs, code := h.CLI(args...)
		took := time.Since(begun).Round(10 * time.Millisecond)
		t.Logf("%v: exit %d after %s\n%s%s", args, code, took, out, errs)
		if code != want || took > 40*time.Second || !strings.Contains(out+errs, text) {
			t.Errorf("%v: exit %d after %s, want %d and %q:\n%s%s", args, code, took, want, text, out, errs)
		}
		return out + errs
	}
	run(0, "all 4 apps run", "apply", h.File("one.hcl", trio("100001")+otherApps("100001")))
	run(0, "runs on "+off.Name, "move", "db", off.Name)
	off.Crash()
	applied := run(1, " waits for "+off.Name+" (off for ", "apply", h.File("two.hcl", trio("100002")+otherApps("100002")))
	for _, text := range []string{"web: 2 of 3 updated and ready", "each: 2 of 3 updated and ready", "db/0 waits for " + off.Name} {
		if !strings.Contains(applied, text) {
			t.Errorf("apply does not say %q:\n%s", text, applied)
		}
	}
	run(0, "restarted", "restart", "web")
	run(0, "2 of 3 updated and ready", "rollback", "web")
	run(0, "is done", "rollback", "job")
	run(1, "(ganglion hosts)", "logs", "db")
	run(2, "app db: ", "remove", off.Name)
	run(3, "may still run on "+off.Name, "drain", off.Name, "--yes")
	run(0, "deleted", "delete", "db", "--yes", "--detach")
	run(1, "--force", "remove", off.Name, "--yes")
	run(0, "takes copies again", "undrain", off.Name)
	off.Reboot()
	off.StartAgent()
	r.AwaitHosts(3)
	awaitSteady(t, h)
	run(1, "port 8090 is taken on every other host", "drain", off.Name)
	run(0, "drained", "drain", off.Name, "--yes")
	run(0, " waits for "+off.Name+" (drained)", "apply", h.File("three.hcl", trio("100003")))
	run(0, "takes copies again", "undrain", off.Name)
	awaitSteady(t, h)
	run(0, "removed", "remove", off.Name, "--yes")
	run(0, " has no place: port 8090 is taken on every host", "apply", h.File("four.hcl", trio("100004")))
}

// awaitSteady waits until every copy of web is ready at the version that was applied last.
func awaitSteady(t *testing.T, h *rig.Host) {
	t.Helper()
	waittest.For(t, "web is steady", func() error {
		st, err := status(h, "web")
		if err == nil && st.State != topology.AppSteady {
			return errors.New(string(st.State) + ": " + st.Why)
		}
		return err
	})
}
