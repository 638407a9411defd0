package integration

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// liveEdits holds pairs of old and new text for the source of each live example.
var liveEdits = map[string][]string{
	// Redis and its exporter stay on the host with the label, and counts go down within seconds.
	"live-queue": {
		"Checks:", `Place: intent.Place{Require: []string{"queue == 'yes'"}}, Checks:`,
		"env := declareQueue(m)", "m.Limits(intent.LiveLimits{LowerAfter: 4 * intent.Second, Changes: 30}); env := declareQueue(m)",
	},
	// A label names the file of the tenants. An image is named by Pin alone until the tenant eve comes.
	"live-tenants": {
		`"/etc/tenants"`, `now.Host("h1").Label("list")`,
		"m.Pin(site)", `m.Pin(site)
		image := intent.Run{Image: "./static.tar", Network: intent.NetworkHost, Env: map[string]string{"PORT": "${port.http}"}}
		if m.Pin(image); now.App("site-eve").Exists() {
			m.App(intent.App{Name: "image", Run: image, Ports: map[string]intent.Port{"http": {}}})
		}`,
	},
}

func TestBuildLiveExamples(t *testing.T) {
	for name := range liveEdits {
		liveExample(t, name)
	}
}

// liveExample returns a copy of the directory of an example, with a static executable of the edited source.
func liveExample(t *testing.T, name string) string {
	t.Helper()
	source := filepath.Join(tiertest.Root(t), "examples", name)
	return tiertest.Built(t, name, func(dir string) error {
		code, err := os.ReadFile(filepath.Join(source, "main.go"))
		for edit := range slices.Chunk(liveEdits[name], 2) {
			if !bytes.Contains(code, []byte(edit[0])) {
				return errors.Join(err, fmt.Errorf("main.go lacks %s", edit[0]))
			}
			code = bytes.ReplaceAll(code, []byte(edit[0]), []byte(edit[1]))
		}
		main := filepath.Join(t.TempDir(), "main.go")
		return errors.Join(os.CopyFS(dir, os.DirFS(source)),
			os.Remove(filepath.Join(dir, "main.go")), os.Remove(filepath.Join(dir, "main_test.go")), // the copy is no package of the module
			os.WriteFile(main, code, 0o644),
			tiertest.Run(source, "go", "build", "-trimpath", "-ldflags=-s -w", "-o", filepath.Join(dir, name), main))
	})
}

func needPrograms(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if _, err := exec.LookPath(path); err != nil {
			t.Skipf("needs %s", path)
		}
	}
}

// queue watches the Redis and the worker processes of the example live-queue.
type queue struct {
	t       *testing.T
	rig     *rig.Rig
	host    *rig.Host // of Redis
	port    string
	workers map[int]*rig.Host // by pid, at the last look
}

// eval runs a Lua script in Redis, and returns the length of the queue after it.
func (q *queue) eval(script string) int {
	q.t.Helper()
	out, err := q.host.Run("redis-cli", "-p", q.port, "-a", "change-me", "--no-auth-warning", "eval", script+" return redis.call('llen', 'jobs')", "0")
	n, notNumber := strconv.Atoi(strings.TrimSpace(out))
	if err != nil || notNumber != nil {
		q.t.Fatalf("redis-cli: %v\n%s", err, out)
	}
	return n
}

// look finds the worker processes, and returns how many have started and ended since the last look.
func (q *queue) look() (started, ended int) {
	now := map[int]*rig.Host{}
	for _, h := range q.rig.Hosts {
		for _, pid := range h.Pids() {
			argv, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			// A child of the shell has the same arguments until its exec, but leads no group.
			if group, _ := syscall.Getpgid(pid); group == pid && strings.HasPrefix(string(argv), "/bin/sh\x00") && strings.HasSuffix(string(argv), "/worker\x00") {
				if now[pid] = h; q.workers[pid] == nil {
					started++
				}
			}
		}
	}
	ended, q.workers = len(q.workers)+started-len(now), now
	return started, ended
}

// fill keeps the queue at a length until it has its workers, and for a while longer. No worker may
// end meanwhile.
func (q *queue) fill(jobs int, hold time.Duration) {
	q.t.Helper()
	want, begun := jobs/100, time.Now()
	step := func() error {
		q.eval(fmt.Sprintf("for _ = redis.call('llen', 'jobs') + 1, %d do redis.call('lpush', 'jobs', 2) end", jobs))
		if _, ended := q.look(); ended > 0 || len(q.workers) > want {
			q.t.Fatalf("%d jobs: %d workers have ended and %d run, want 0 and at most %d", jobs, ended, len(q.workers), want)
		}
		if len(q.workers) < want {
			return fmt.Errorf("%d workers run, want %d", len(q.workers), want)
		}
		return nil
	}
	waittest.For(q.t, "workers follow", step)
	took := time.Since(begun)
	if q.t.Logf("%d jobs: %d workers after %v", jobs, want, took.Round(time.Millisecond)); took > 10*time.Second {
		q.t.Errorf("%d jobs: the workers followed after %v, want at most 10s", jobs, took)
	}
	waittest.Until(q.t, "the count has held", func() bool { return step() == nil && time.Since(begun) > took+hold })
}

// drain makes the waiting jobs short, and lets the workers take them all. No worker may start meanwhile.
func (q *queue) drain() {
	q.t.Helper()
	q.eval("for i = 0, redis.call('llen', 'jobs') - 1 do redis.call('lset', 'jobs', i, '0.02') end")
	took := waittest.For(q.t, "the queue drains", func() error {
		if started, _ := q.look(); started > 0 || len(q.workers) < 2 {
			q.t.Fatalf("%d workers have started and %d run, want 0 and at least 2", started, len(q.workers))
		}
		if jobs := q.eval(""); jobs > 0 || len(q.workers) > 2 {
			return fmt.Errorf("%d jobs wait, and %d workers run", jobs, len(q.workers))
		}
		return nil
	})
	q.t.Logf("no job and 2 workers after %v", took.Round(time.Millisecond))
}

// TestWorkersFollowARedisQueue runs the example live-queue. The queue grows to 2,000 jobs and drains,
// and the leader's host crashes in the middle.
func TestWorkersFollowARedisQueue(t *testing.T) {
	tiertest.Timed(t)
	needPrograms(t, "/usr/bin/redis-server", "/usr/bin/python3")
	r := rig.New(t, 3)
	q := &queue{t: t, rig: r, host: r.Hosts[2]}
	q.host.Flags = []string{"--labels", "queue=yes"}
	r.Start()
	awaitVoters(t, r, 3)
	for r.Leader() == q.host { // the crash must spare Redis
		q.host.StopAgent()
		q.host.StartAgent()
	}
	q.host.Must("apply", "--live", filepath.Join(liveExample(t, "live-queue"), "live-queue"))
	redis, _ := awaitReady(t, q.host, "redis", 1)
	q.port = strconv.Itoa(redis.Copies[0].Ports["redis"])
	if q.look(); len(q.workers) != 2 {
		t.Fatalf("%d workers run for an empty queue, want 2", len(q.workers))
	}
	q.fill(500, 0)
	q.fill(1200, 0)

	leader := r.Leader()
	leader.Crash()
	maps.DeleteFunc(q.workers, func(_ int, h *rig.Host) bool { return h == leader })
	q.fill(2000, 8*time.Second) // twice as long as a lower count would wait
	awaitOutput(t, q.host, "live-queue raised the count to 20: jobs_waiting was ", "why", "worker")
	q.drain()
}

// TestLiveTenantsExampleAddsAndRemovesTenantApps runs the example live-tenants, and an image that is declared only later.
func TestLiveTenantsExampleAddsAndRemovesTenantApps(t *testing.T) {
	t.Parallel()
	needPrograms(t, "/usr/bin/python3")
	r := rig.New(t, 1)
	h, dir := r.Hosts[0], t.TempDir()
	list := h.File("tenants", "")
	if err := errors.Join(os.CopyFS(dir, os.DirFS(liveExample(t, "live-tenants"))),
		os.Symlink(images.Archive(t, "static"), filepath.Join(dir, "static.tar"))); err != nil {
		t.Fatal(err)
	}
	r.Start("--allow-run", "--labels", "list="+list)
	h.Must("apply", "--live", filepath.Join(dir, "live-tenants"), "--detach")
	if err := os.RemoveAll(dir); err != nil { // the mesh has all that was pinned
		t.Fatal(err)
	}
	answers := func(app, want string) (pid int) {
		t.Helper()
		rig.Await(t, func() error {
			st, err := status(h, app)
			if err != nil || st.Ready != 1 {
				return fmt.Errorf("%s is not ready: %+v, %w", app, st, err)
			}
			pid = st.Copies[0].Pid
			out, _ := h.Run("/usr/bin/python3", "-c",
				"import http.client as h, sys; c = h.HTTPConnection(sys.argv[1]); c.request('GET', '/'); print(c.getresponse().read())",
				fmt.Sprintf("%s:%d", h.Addr, st.Copies[0].Ports["http"]))
			if !strings.Contains(out, want) {
				return fmt.Errorf("%s answers %q, want %q", app, out, want)
			}
			return nil
		})
		return pid
	}
	h.File("tenants", "ada bob\n")
	ada, bob := answers("site-ada", "This is site-ada."), answers("site-bob", "This is site-bob.")

	h.File("tenants", "bob eve\n")
	answers("site-eve", "This is site-eve.")
	answers("image", `"uid":65534`)
	awaitOutput(t, h, "it would remove app site-ada, which has data", "live", "list", "-o", "wide")
	if answers("site-ada", "This is site-ada.") != ada {
		t.Error("site-ada was restarted while its removal waited")
	}
	h.Must("live", "approve", "live-tenants", "--yes")
	waittest.Until(t, "site-ada ends", func() bool { return !slices.Contains(h.Pids(), ada) })
	if answers("site-bob", "This is site-bob.") != bob {
		t.Error("site-bob was restarted")
	}
}
