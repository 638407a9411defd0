package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// A privileged agent takes the highest priority and a long time slice, and passes neither on: copies and commands
// of users run at the default priority.
func TestCopiesDoNotInheritTheAgentsCPUPriority(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	h := r.Hosts[0]
	h.StartAgent("--allow-run")
	h.Must("init", "--name", "test")
	h.Must("apply", h.File("all.hcl", sleepers("web", 1)+`
sense "nice" {
  command = ["/usr/bin/nice"]
  every   = "1s"
}
reflex "ordinary" {
  scope = "sense:nice"
  when  = "sense.text == '0'"
  act   = [emit("ordinary")]
}
`))
	st, _ := awaitReady(t, h, "web", 1)
	for pid, want := range map[int]string{h.Pid(): "-20", pids(st, h.Name)["web/0"]: "0"} {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		if err != nil || len(threads) == 0 {
			t.Fatalf("no threads of %d: %v", pid, err)
		}
		for _, path := range threads {
			text, err := os.ReadFile(path)
			if err != nil {
				continue // it has ended
			}
			_, rest, _ := strings.Cut(string(text), ") ")
			if nice := strings.Fields(rest)[16]; nice != want {
				t.Errorf("%s has the nice value %s, want %s", path, nice, want)
			}
		}
	}
	slice := func(pid int) time.Duration { return time.Duration(must(unix.SchedGetAttr(pid, 0)).Runtime) }
	agent, web, usual := slice(h.Pid()), slice(pids(st, h.Name)["web/0"]), slice(0)
	if web != usual || usual != 0 && agent != 3*time.Millisecond { // kernels before 6.12 report no slice
		t.Errorf("the agent has a time slice of %s and its copy of %s, want 3ms and %s", agent, web, usual)
	}
	rig.Await(t, func() error {
		if out := h.Must("events", "--since", "10m", "reflex.>"); !strings.Contains(out, "reflex.ordinary.h1.fired") {
			return fmt.Errorf("no command of a user was seen at ordinary priority: %s\n%s", out, h.Must("reflex", "vars", "sense.text"))
		}
		return nil
	})
}
