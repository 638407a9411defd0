package integration

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// The output of a failed run is there after the job has run on another host, with its time, host
// and exit code.
func testOutputOfRuns(t *testing.T, h *rig.Host) {
	night := h.File("night", "")
	h.Must("apply", h.File("backup.hcl", fmt.Sprintf(`app "backup" {
  schedule = "30 3 1 1 *"
  run { command = ["/bin/sh", "-c", "read n < %s; echo night $n; test $n != 1 || { echo share is gone > /dev/stderr; exit 3; }"] }
  restart { limit = 1 }
}`, night)))

	var runs []api.Run
	for n := 1; n <= 3; n++ {
		h.File("night", strconv.Itoa(n)+"\n")
		if out, errs, code := h.CLI("restart", "backup"); (code == 1) != (n == 1) {
			t.Fatalf("night %d: exit %d: %s%s", n, code, out, errs)
		}
		if err := json.Unmarshal([]byte(h.Must("logs", "backup", "--runs", "-o", "json")), &runs); err != nil || len(runs) != n {
			t.Fatalf("night %d: runs %+v, %v", n, runs, err)
		}
		if n == 1 {
			h.Must("drain", runs[0].Host, "--yes")
			defer h.Must("undrain", runs[0].Host)
		}
	}

	failed := runs[2]
	if failed.Exit != "3" || failed.Starts != 2 || failed.Host == runs[0].Host || runs[0].Exit != "0" || time.Since(failed.Ended) > time.Hour {
		t.Errorf("runs %+v", runs)
	}

	first := "night 1\nshare is gone\nnight 1\nshare is gone\n"
	for args, want := range map[string][2]string{
		"":                 {first + "night 2\nnight 3\n", "--- backup/0 on " + failed.Host + ": exit code 3, "},
		"--run 3":          {first, "--- backup/0 on " + failed.Host + ": run 3 of version "},
		"--run 3 --tail 1": {"share is gone\n", "exit code 3"},
		"--run 2":          {"night 2\n", "--- backup/0 on " + runs[1].Host + ": exit code 0, "},
		"--run 4":          {"", "the hosts know 3"},
	} {
		if out, errs, _ := h.CLI(append([]string{"logs", "backup"}, strings.Fields(args)...)...); out != want[0] || !strings.Contains(errs, want[1]) {
			t.Errorf("logs backup %s printed %q and %q, want %q", args, out, errs, want)
		}
	}
}

// The output of a version that was rolled back is there, also of copies that are gone.
func testOutputAfterARollback(t *testing.T, h *rig.Host) {
	declare := func(script string) string {
		return h.File("shop.hcl", fmt.Sprintf(`app "shop" {
  run { command = ["/bin/sh", "-c", %q] }
  update {
    strategy    = "blue-green"
    healthy_for = "1s"
  }
  restart { limit = 1 }
}`, script))
	}

	h.Must("apply", declare("echo good; exec sleep 100000"))
	if out, errs, code := h.CLI("apply", declare("seq 50; exit 1")); code != 1 {
		t.Fatalf("a bad version: exit %d: %s%s", code, out, errs)
	}

	rig.Await(t, func() error {
		if st, err := status(h, "shop"); err != nil || len(st.Copies) != 1 {
			return fmt.Errorf("the bad copy is still placed: %+v, %w", st.Copies, err)
		}
		return nil
	})
	for _, target := range []string{"shop", "shop/1"} {
		if out := h.Must("logs", target); !strings.Contains(out, "2\n") || !strings.Contains(out, "50\n") {
			t.Errorf("logs %s printed %q", target, out)
		}
	}
	if _, errs, code := h.CLI("logs", "shop/9"); code != 1 || !strings.Contains(errs, "no such copy") {
		t.Errorf("logs of a copy that never was: exit %d: %s", code, errs)
	}
}

// A copy writes far more than its pipe and its files hold while no agent runs. It is not held up,
// and its last lines are all there.
func testOutputWithoutAnAgent(t *testing.T, r *rig.Rig) {
	h := r.Hosts[0]
	begin, end := h.Dir+"/begin", h.File("end", "")
	h.Run("chmod", "666", end)
	h.Must("apply", h.File("loud.hcl", fmt.Sprintf(`app "loud" {
  per_host = true
  run { command = ["/bin/sh", "-c", "until test -e %s; do sleep 0.1; done; seq 7000000 1<>/dev/stdout; echo >>%s; exec sleep 100000"] }
}`, begin, end)))

	for _, h := range r.Hosts {
		h.Kill()
	}
	h.File("begin", "")
	rig.Await(t, func() error {
		if out, _ := h.Run("cat", end); out != "\n\n" {
			return fmt.Errorf("%d of 2 copies have written all", len(out))
		}
		return nil
	})
	for _, h := range r.Hosts {
		h.StartAgent()
	}

	awaitReady(t, h, "loud", 2)
	lines := strings.Fields(h.Must("logs", "loud", "--local"))[1:] // the oldest line may be cut
	for i, line := range lines {
		if want := strconv.Itoa(7000000 - len(lines) + 1 + i); line != want {
			t.Fatalf("line %q where %s belongs", line, want)
		}
	}
	if kept := len(lines) * 8; kept < 20<<20 || kept > 31<<20 {
		t.Errorf("%d bytes are kept", kept)
	}
}

func TestLogsSurviveJobRunsRollbacksAndAgentDowntime(t *testing.T) {
	t.Parallel()
	r := startMesh(t, 2, 1)
	testOutputOfRuns(t, r.Hosts[0])
	testOutputAfterARollback(t, r.Hosts[0])
	testOutputWithoutAnAgent(t, r)
}
