package integration

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// newerRules has one rule of each kind that the last release would misread. All their names begin with "newer".
const newerRules = `
sense "log" {
  files = ["/var/log/none.log"]
  match = "OutOfMemoryError"
}
reflex "newer-match" {
  when = "sense.log.count > 0"
  act  = [emit("match")]
}
reflex "newer-quota" {
  when       = "host.name == 'none'"
  for_checks = "5/10"
  act        = [emit("quota")]
}
reflex "known" {
  when = "host.name == 'none'"
  act  = [emit("known")]
}
app "web" {
  count = 2
  run { command = ["sleep", "100000"] }
  update { healthy_for = "1s" }
  reflex "newer-in-app" {
    when       = "host.name == 'none'"
    for_checks = "5/10"
    every      = "2s"
    act        = [emit("in-app")]
  }
}
`

// A worker has the rules with new keys exactly while it runs this release, and its copy runs on.
func TestHostOfTheLastReleaseGetsNoRuleThatItWouldMisread(t *testing.T) {
	t.Parallel()
	last, this := rig.Released(t, rig.LastRelease), rig.Binary(t)
	r := rig.New(t, 2)
	voter, worker := r.Hosts[0], r.Hosts[1]
	voter.StartAgent()
	voter.Must("init")
	worker.Binary = last
	worker.StartAgent()
	worker.Must("join", voter.Addr, "--token", strings.TrimSpace(voter.Must("token", "create", "--role", "worker")))

	file := voter.File("rules.hcl", newerRules)
	rig.Await(t, func() error {
		if out, stderr, _ := voter.CLI("plan", file); !strings.Contains(out+stderr, "reflex newer-match has no effect on h2") || !strings.Contains(out, "h2") {
			return fmt.Errorf("plan: %s%s", out, stderr)
		}
		return nil
	})
	awaitOutput(t, voter, "h2: nothing to act on: the agent is too old for for_checks", "reflex", "try", file)
	voter.Must("apply", file)
	status, _ := awaitReady(t, voter, "web", 2)
	copies := pids(status, worker.Name)
	if len(copies) != 1 {
		t.Fatalf("the worker has the copies %v", copies)
	}

	for i, binary := range []string{last, this, last} {
		if i > 0 {
			worker.StopAgent()
			worker.Binary = binary
			worker.StartAgent()
		}
		want := []string{"known"}
		if binary == this {
			want = append(want, "newer-in-app", "newer-match", "newer-quota")
		}
		awaitLocalRules(t, worker, want)
	}
	status, _ = awaitReady(t, voter, "web", 2)
	if now := pids(status, worker.Name); !maps.Equal(now, copies) {
		t.Errorf("the worker's copy was %v, and is %v", copies, now)
	}
}

func awaitLocalRules(t *testing.T, h *rig.Host, want []string) {
	t.Helper()
	rig.Await(t, func() error {
		out, stderr, _ := h.CLI("reflex", "list", "--local")
		got := slices.DeleteFunc(strings.Fields(out), func(word string) bool { return word != "known" && !strings.Contains(word, "newer") })
		if slices.Sort(got); !slices.Equal(slices.Compact(got), want) {
			return fmt.Errorf("the rules of %s are not %v:\n%s%s", h.Name, want, out, stderr)
		}
		return nil
	})
}
