//go:build linux

package process

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/keeper"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

const patience = 20 * time.Second

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == output.Command {
		if output.RunCollector(os.Args[2]) != nil {
			os.Exit(1)
		}
		os.Exit(0)
	}
	if len(os.Args) == 2 && os.Args[1] == "keeper" {
		if err := keeper.Run(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	if len(os.Args) == 2 && os.Args[1] == pauses.Command {
		if pauses.RunPauseHelper() != nil {
			os.Exit(1)
		}
		os.Exit(0)
	}
	if role := os.Getenv(roleVar); role != "" {
		os.Exit(play(role))
	}
	goleak.VerifyTestMain(m)
}

// dataDir is a directory that the users of copies may pass through, which those
// of t.TempDir are not.
func dataDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "ganglion-test-")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o711); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// ownKeeper has this test binary be the keeper.
func ownKeeper(t testing.TB) []string {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return []string{exe, "keeper"}
}

func open(t testing.TB, cfg Config) *Driver {
	t.Helper()
	tiertest.Slow(t, "runs real copies")
	if cfg.Host == "" {
		cfg.Host = "h1"
	}
	if cfg.Keeper == nil {
		cfg.Keeper = ownKeeper(t)
	}
	cfg.Guard = []string{ownKeeper(t)[0], pauses.Command}
	if cfg.Collector == nil {
		cfg.Collector = []string{ownKeeper(t)[0], output.Command}
	}
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
	d, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var storing sync.WaitGroup
	storing.Go(func() { _ = d.out.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		storing.Wait()
		d.Close()
	})
	return d
}

// fresh opens a driver whose copies, whoever started them, end with the test.
func fresh(t testing.TB, cfg Config) *Driver {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = dataDir(t)
	}
	t.Cleanup(func() { endAll(t, cfg) })
	return open(t, cfg)
}

// endAll ends all processes that carry the mark of a directory.
func endAll(t testing.TB, cfg Config) {
	d := open(t, cfg)
	defer d.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	hs, err := d.Adopt(ctx)
	if err != nil {
		t.Error(err)
	}
	for _, h := range hs {
		if err := h.Stop(ctx, syscall.SIGKILL, 0); err != nil {
			t.Error(err)
		}
		if err := d.Purge(ctx, h.Instance().Spec.ID); err != nil {
			t.Error(err)
		}
	}
	if d.cg.v2 != "" {
		dirs, _ := filepath.Glob(filepath.Join(d.cg.v2, "*.*"))
		for _, dir := range dirs {
			if g, err := program.OpenCgroup(dir); err == nil {
				_ = (&processSet{cg: g}).killAndWait(ctx)
				g.Remove()
			}
		}
	}
	left, _ := findProcessesByEnvNonce(d.tag + "-")
	var marks []string
	for _, m := range left {
		marks = append(marks, m.nonce)
	}
	_ = killOrphans(ctx, marks)
}

// modes runs a test with cgroups, where there are any, and without.
func modes(t *testing.T, f func(t *testing.T, cfg Config)) {
	t.Run("cgroup", func(t *testing.T) {
		d := fresh(t, Config{})
		if d.cg.v2 == "" {
			t.Skip("needs a cgroup v2 in which groups can be made")
		}
		f(t, Config{Dir: d.cfg.Dir + "/data"})
	})
	t.Run("search", func(t *testing.T) { f(t, Config{Dir: dataDir(t), NoCgroups: true}) })
}

func needRoot(t testing.TB) {
	t.Helper()
	tiertest.NeedRoot(t, "to change the user")
}

func TestProcessDriverPassesTheConformanceSuite(t *testing.T) { conform(t, "") }

func TestDriverConformsWithContainerImages(t *testing.T) {
	tiertest.Slow(t, "runs real containers")
	if err := container.Available(); err != nil || !mayMount() {
		t.Skipf("needs root that may mount: %v", err)
	}
	conform(t, workloadtest.Image(t))
}

// conform runs the suite of all drivers, with copies of an image unless that is empty.
func conform(t *testing.T, image string) {
	tiertest.Slow(t, "runs real copies")
	volumes := volumePath
	if os.Geteuid() != 0 || !mayMount() {
		volumes = nil
	}
	modes(t, func(t *testing.T, cfg Config) {
		n := 0
		var mu sync.Mutex
		workloadtest.Run(t, workloadtest.Harness{
			Host: "h1", Image: image,
			New: func(t *testing.T) workload.Driver {
				mu.Lock()
				defer mu.Unlock()
				n++
				cfg := cfg
				cfg.Dir = filepath.Join(cfg.Dir, strconv.Itoa(n))
				return fresh(t, cfg)
			},
			Restart: func(t *testing.T, old workload.Driver) workload.Driver {
				d := old.(*Driver)
				d.Close()
				return open(t, d.cfg)
			},
			Programs: workloadtest.ShellPrograms(),
			Attaches: true,
			DataDir:  func(d workload.Driver) string { return d.(*Driver).cfg.Dir },
			Now:      bootclock.Now,
			Runs: func(in workload.Instance) bool {
				st, err := program.ReadStat(in.Pid)
				return err == nil && st.Running() && st.Start == in.StartTime
			},
			Extra:      func(name string) bool { return name == NonceVar },
			VolumePath: volumes,
		})
	})
}

// volumePath returns a directory in which volumes can be shown. It goes with the test.
func volumePath(t *testing.T) string {
	t.Helper()
	dir := filepath.Join("/mnt", "ganglion-"+filepath.Base(dataDir(t)))
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func ctxOf(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

func shell(n int, script string) workload.Spec {
	return workload.Spec{ID: workload.CopyID{App: "web", N: n}, Version: "v", Command: []string{"/bin/sh", "-c", script}}
}

func start(t testing.TB, d *Driver, s workload.Spec, n int) *handle {
	t.Helper()
	h, err := d.Start(ctxOf(t), s, n)
	if err != nil {
		t.Fatal(err)
	}
	return h.(*handle)
}

func stop(t testing.TB, h workload.Handle, grace time.Duration) {
	t.Helper()
	if err := h.Stop(ctxOf(t), syscall.SIGTERM, grace); err != nil {
		t.Fatal(err)
	}
}

func exitFrom(t testing.TB, h workload.Handle) workload.Exit {
	t.Helper()
	select {
	case e, ok := <-h.Exited():
		if !ok {
			t.Fatal("no exit")
		}
		return e
	case <-ctxOf(t).Done():
		t.Fatal("no exit in time")
	}
	return workload.Exit{}
}

// printed waits until a copy has printed something that ends in a newline.
func printed(t testing.TB, d *Driver, id workload.CopyID) string {
	t.Helper()
	var b []byte
	waittest.Until(t, "output of "+id.String(), func() bool {
		b = nil
		_ = d.out.Read(context.Background(), id, output.ReadOptions{}, func(c output.Chunk) error {
			if c.Stream == output.Stdout {
				b = append(b, c.Data...)
			}
			return nil
		})
		return strings.HasSuffix(string(b), "\n")
	})
	return strings.TrimSuffix(string(b), "\n")
}

// mayMount reports whether this process may make mount namespaces.
func mayMount() bool {
	err := make(chan error)
	go program.RunOnDedicatedThread(func() { err <- unix.Unshare(unix.CLONE_NEWNS) })
	return <-err == nil
}

func alive(pid int) bool {
	st, err := program.ReadStat(pid)
	return err == nil && st.Running()
}
