package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// The only copy of an app with a shared volume is updated, and then a version fails. A client of its
// service address loses no request, and the files that the surge copies write stay.
func TestSharedVolumeIsUpdatedWithoutAGap(t *testing.T) {
	up := newWitness(t).dir + "/up"
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	release := func(version, then string) string {
		app := echoApp("web", "VERSION = "+version, fmt.Sprintf("volume \"up\" {\npath = %q\nshared = true\n}\nrestart { limit = 1 }", up))
		// Each start leaves a file, whose name ends in 1 for a surge copy.
		script := fmt.Sprintf(`["/bin/sh", "-c", "touch %s/v$VERSION-$((GANGLION_COPY > 0)); %s \"$@\"", "sh", `, up, then)
		return h.File("web.hcl", strings.NewReplacer("command = [", "command = "+script,
			"update { healthy_for = \"300ms\" }", "update {\nhealthy_for = \"300ms\"\norder = \"start-first\"\n}").Replace(app))
	}
	h.Must("apply", release("1", "exec"))
	client := startClient(t, h, awaitBackends(t, h, "web", 1))

	h.Must("apply", release("2", "exec"))
	client.judge(t, "update", nil)
	if _, stderr, code := h.CLI("apply", release("3", "false")); code != 1 || !strings.Contains(stderr, "was rolled back") {
		t.Errorf("a version that exits: %d, %s", code, stderr)
	}
	client.judge(t, "failed update", nil)

	if got := strings.Join(strings.Fields(h.Must("exec", "web/0", "--", "ls", up)), " "); got != "v1-0 v2-0 v2-1 v3-1" {
		t.Errorf("the volume has %q", got)
	}
	if list := h.Must("volume", "list"); strings.Count(list, "web/") != 1 {
		t.Errorf("a surge copy has left data:\n%s", list)
	}
}

// Each old copy spends its stop.delay while a new one proves itself, and then stops at once.
func TestDrainingCopiesLoseNoRequest(t *testing.T) {
	r := rig.New(t, 3)
	r.Start()
	h := r.Hosts[0]
	release := func(version string) string {
		return h.File("web.hcl", strings.Replace(echoApp("web", "VERSION = "+version, "count = 3"), `"300ms"`, `"1500ms"`, 1))
	}
	h.Must("apply", release("1"))
	client := startClient(t, h, awaitBackends(t, h, "web", 3))
	h.Must("apply", release("2"))
	client.judge(t, "update", nil)
}

// A real start leaves the files of a volume as they are, so only the program's own writes forbid a rollback.
func TestFailedMigrationIsHeldAndAnIdleFailureIsRolledBack(t *testing.T) {
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	release := func(script string) string {
		return h.File("db.hcl", fmt.Sprintf("app \"db\" {\nvolume \"data\" {}\nrun { command = [\"/bin/sh\", \"-c\", %q] }\n"+
			"restart { limit = 1 }\nupdate { healthy_for = \"1s\" }\n}\n", "cd $STATE_DIR; "+script))
	}
	h.Must("apply", release("echo old >> rows; exec sleep 1000"))
	if _, stderr, code := h.CLI("apply", release("cat rows; exit 1")); code != 1 || !strings.Contains(stderr, "was rolled back") {
		t.Errorf("a version that only reads: %d, %s", code, stderr)
	}
	if _, stderr, code := h.CLI("apply", release("echo new > rows; exit 1")); code != 1 || !strings.Contains(stderr, "db is held") {
		t.Errorf("a version that migrates: %d, %s", code, stderr)
	}

	h.Must("rollback", "db")
	if got := strings.Fields(h.Must("exec", "db/0", "--", "/bin/sh", "-c", "cat $STATE_DIR/rows")); strings.Join(got, " ") != "new old" {
		t.Errorf("the rows are %q", got)
	}
}
