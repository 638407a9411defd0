package integration

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// sortedLines returns the lines of a text in one string, because copies write in any order.
func sortedLines(text string) string {
	return strings.Join(slices.Sorted(strings.SplitSeq(strings.TrimSpace(text), "\n")), ", ")
}

// awaitLogs waits until ganglion logs succeeds and prints exactly the wanted lines.
func awaitLogs(t *testing.T, h *rig.Host, want string, args ...string) {
	t.Helper()
	rig.Await(t, func() error {
		if out, errs, code := h.CLI(append([]string{"logs"}, args...)...); code != 0 || sortedLines(out) != want {
			return fmt.Errorf("logs %q: exit %d, %.300q and %q; want %q", args, code, out, errs, want)
		}
		return nil
	})
}

func TestLogsAreSearchedOnAllHosts(t *testing.T) {
	t.Parallel()
	r := startMesh(t, 2, 1)
	h, other := r.Hosts[0], r.Hosts[1]
	if out, err := h.Run("sh", "-c", `echo hunter2-swordfish | GANGLION_ADDR=unix:$1 $0 secret set password`, h.Binary, h.Socket()); err != nil {
		t.Fatal(err, out)
	}
	deploy := func(script string) {
		h.Must("apply", "--set", "shop", h.File("web.hcl", fmt.Sprintf(`app "web" {
  per_host = true
  secret "password" { env = "PASSWORD" }
  run { command = ["/bin/sh", "-c", %q] }
  update { healthy_for = "1s" }
}`, script+"; exec sleep 100000")))
	}

	// The first lines end up in a rotated file of an earlier run.
	deploy("echo id=1-$GANGLION_COPY; echo login $PASSWORD; seq 2000000; echo last")
	awaitLogs(t, h, "web/0  last, web/1  last", "web", "--grep", "^last$")
	between := time.Now().Format("15:04:05.000")
	deploy(fmt.Sprintf("echo id=2-$GANGLION_COPY; until test -e %s/go; do sleep 0.1; done; echo hay; echo id=3-$GANGLION_COPY", h.Dir))
	awaitLogs(t, h, "web/0  id=1-0, web/0  id=2-0, web/1  id=1-1, web/1  id=2-1", "web", "--grep", "id=")

	for _, tc := range [][2]string{
		{"shop --grep id=1", "web/0  id=1-0, web/1  id=1-1"},
		{"web --grep id=1-1 --tail 1", "web/1  id=1-1"},
		{"web/0 --grep (?i)ID= --tail 1", "id=2-0"},
		{"web/0 --grep id= --run 2", "id=1-0"},
		{"web/1 --grep id= --until " + between, "id=1-1"},
		{"web/1 --until " + between + " --since 1h --tail 2", "2000000, last"},
		{"web --since " + between, "web/0  id=2-0, web/1  id=2-1"},
		{"web/0 --grep login", "login [secret password]"},
		{"web --grep hunter|fish|login.[^[]", ""},
	} {
		if out := other.Must(strings.Fields("logs " + tc[0])...); sortedLines(out) != tc[1] {
			t.Errorf("logs %s: %.300q, want %q", tc[0], out, tc[1])
		}
	}
	if out := other.Must("logs", "web", "--local", "--grep", "id="); strings.Count(out, "\n") != 2 || strings.Count(out, "id=") != 2 {
		t.Errorf("--local: %.300q", out)
	}

	for flags, number := range map[string]string{"--grep id=1": "2", "--until " + between: "2", "--grep id= --tail 1": "1"} {
		table := other.Must(strings.Fields("logs web/0 --runs " + flags)...)
		if rows := strings.Split(strings.TrimSpace(table), "\n"); len(rows) != 2 || strings.Fields(rows[1])[0] != number {
			t.Errorf("--runs %s, want only run %s:\n%s", flags, number, table)
		}
	}
	if _, errs, code := other.CLI("logs", "web", "--grep", "("); code == 0 || !strings.Contains(errs, "missing closing )") {
		t.Errorf("a bad pattern: exit %d: %s", code, errs)
	}

	other.Start([]string{"GANGLION_ADDR=unix:" + other.Socket()}, "followed", other.Binary, "logs", "web", "-f", "--grep", "id=[13]", "-o", "json")
	awaitFollowed := func(want string) {
		t.Helper()
		rig.Await(t, func() error {
			records, _ := os.ReadFile(filepath.Join(other.Dir, "followed"))
			text := ""
			for line := range strings.Lines(string(records)) {
				var c api.LogChunk
				if err := json.Unmarshal([]byte(line), &c); err != nil {
					return err
				}
				text += c.Data
			}
			if sortedLines(text) != want {
				return fmt.Errorf("followed %.300q, want %q", text, want)
			}
			return nil
		})
	}
	awaitFollowed("id=1-0, id=1-1")
	h.File("go", "")
	awaitFollowed("id=1-0, id=1-1, id=3-0, id=3-1")
}

// A host of 0.6 ignores the parameters of a search, both for its own copies and when it answers for the mesh.
func TestSearchOfLogsLeavesOutHostsOfTheLastRelease(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	h, old := r.Hosts[0], r.Hosts[1]
	now := h.Binary
	h.Binary = rig.Released(t, rig.LastRelease)
	old.Binary = h.Binary
	r.Start()
	h.Must("apply", h.File("web.hcl", `app "web" {
  per_host = true
  run { command = ["/bin/sh", "-c", "echo hay; echo needle $GANGLION_HOST; exec sleep 100000"] }
}`))
	h.StopAgent()
	h.Binary, old.Binary = now, now // the old host gets only the new command
	h.StartAgent()

	rig.Await(t, func() error {
		out, errs, code := h.CLI("logs", "web", "--grep", "needle")
		if code != 1 || strings.Count(out, "\n") != 1 || !strings.Contains(out, "needle "+h.Name) || !strings.Contains(errs, "host "+old.Name+" runs a release that") {
			return fmt.Errorf("exit %d, %q and %q", code, out, errs)
		}
		return nil
	})
	for _, flags := range []string{"--grep needle", "--grep needle -f", "--until 1h", "--local --since 2020-01-01"} {
		if out, errs, code := old.CLI(strings.Fields("logs web " + flags)...); code != 1 || out != "" || !strings.Contains(errs, "cannot search output") {
			t.Errorf("%s: exit %d, %q and %q", flags, code, out, errs)
		}
	}
}

// BenchmarkSearchOfLogs compares logs --grep with grep on the files of one copy, which are full.
func BenchmarkSearchOfLogs(b *testing.B) {
	h := rig.New(b, 1).Hosts[0]
	h.StartAgent()
	h.Must("init", "--name", "bench")
	h.Must("secret", "generate", "password")
	const fill = `f() { seq -f 'level=info msg="request served" method=GET path=/api/entries status=200 took=12ms id=%08.0f' 333000; }
f; f >&2; echo full; exec sleep 100000`
	for app, secret := range map[string]string{"plain": "", "masked": `secret "password" { env = "PASSWORD" }`} {
		h.Must("apply", h.File("app.hcl", fmt.Sprintf("app %q {\n %s\n run { command = [\"/bin/sh\", \"-c\", %q] }\n}\n", app, secret, fill)))
		rig.Await(b, func() error {
			if h.Must("logs", app, "--grep", "^full") == "" {
				return fmt.Errorf("%s still writes", app)
			}
			return nil
		})
	}

	fastest := func(run func()) time.Duration {
		best := time.Hour
		for range 5 {
			begun := time.Now()
			run()
			best = min(best, time.Since(begun))
		}
		return best
	}
	for b.Loop() {
		for _, app := range []string{"plain", "masked"} {
			files, _ := filepath.Glob(filepath.Join(h.DataDir(), "output", app, "0", "std*.log"))
			for kind, pattern := range map[string]string{"id": "00300000", "either": "status=500|00300000"} {
				ours := fastest(func() { h.Must("logs", app, "--grep", pattern) })
				grep := fastest(func() { h.Run("grep", append([]string{"-E", pattern}, files...)...) })
				b.ReportMetric(float64(ours)/float64(grep), "x-grep/"+app+"-"+kind)
				b.Logf("%s, %s: %s, and grep %s in %d files", app, pattern, ours, grep, len(files))
			}
		}
	}
	b.ReportMetric(0, "ns/op")
}
