package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// A pipeline has a token and a project of the last release. It ships and rolls back while the hosts are upgraded one by one, with
// the command of either release.
func TestProjectAndTokenOfTheLastReleaseWorkThroughTheUpgrade(t *testing.T) {
	t.Parallel()
	last, r := rig.Released(t, rig.LastRelease), rig.New(t, 3)
	first, this := r.Hosts[0], r.Hosts[0].Binary
	for _, h := range r.Hosts {
		h.Binary = last
	}
	r.Start()
	awaitVoters(t, r, 3)

	token := strings.TrimSpace(first.Must("token", "create", "--role", "operator", "--can", "write", "--set", "shop", "--confined"))
	pipeline := func(binary string, args ...string) string {
		t.Helper()
		enter := []string{"env", "XDG_CONFIG_HOME=", "GANGLION_ADDR=https://" + first.Addr + ":7947", binary}
		out, err := commandOn(t.Context(), first, append(enter, args...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s %v: %v\n%s", binary, args, err, out)
		}
		return string(out)
	}
	version := 100000
	ship := func(binary string) {
		t.Helper()
		version++
		pipeline(binary, "apply", "--set", "shop", "--prune", first.File("shop.hcl", fmt.Sprintf(`app "shop-web" {
  run { command = ["sleep", "%d"] }
  update { healthy_for = "100ms" }
}`, version)))
	}
	runs := func(want int) {
		t.Helper()
		st, _ := awaitReady(t, first, "shop-web", 1)
		if command, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", st.Copies[0].Pid)); !strings.Contains(string(command), fmt.Sprint(want)) {
			t.Fatalf("the copy runs %q, want %d: %v", command, want, err)
		}
	}

	pipeline(last, "login", first.Addr, "--token", token)
	ship(last)
	out, err := commandOn(t.Context(), first, this, "apply", "-p", "pr-1", first.File("ingress.hcl", "ingress {}\n")).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "would own") {
		t.Errorf("a project takes the ingress of a mesh of the last release: %s", out)
	}
	for _, h := range r.Hosts {
		ship(this)
		ship(last)
		pipeline(last, "rollback", "shop")
		runs(version - 1)

		h.StopAgent()
		h.Binary = this
		h.StartAgent()
		rig.Await(t, func() error {
			if out := first.Must("hosts"); strings.Count(out, "alive") < 3 {
				return fmt.Errorf("a host is missing:\n%s", out)
			}
			return nil
		})
	}

	first.Must("token", "create", "--role", "operator", "--grant", "read:shop") // raises the level, as a day would
	ship(last)
	ship(this)
	pipeline(this, "rollback", "shop")
	runs(version - 1)
	if history := pipeline(this, "history", "shop"); !strings.Contains(history, "before releases were recorded") || !strings.Contains(history, "rollback to") {
		t.Errorf("the history lacks the state before the upgrade, or the rollback:\n%s", history)
	}
}
