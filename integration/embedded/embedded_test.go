// Package embedded tests a program that embeds an agent. A copy of the test binary is that program.
package embedded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// The file name selects the program, because helper processes inherit no environment.
const (
	withCall    = "with-call"
	withoutCall = "without-call"
)

func TestMain(m *testing.M) {
	switch dir, name := filepath.Split(os.Args[0]); name {
	case withCall:
		agent.RunHelper()
		fallthrough
	case withoutCall:
		if err := serve(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	default:
		m.Run()
	}
}

// serve is the rest of the program's main. It leaves a file in dir for each run.
func serve(dir string) error {
	if err := os.WriteFile(filepath.Join(dir, "main."+strconv.Itoa(os.Getpid())), nil, 0o644); err != nil {
		return err
	}
	a, err := agent.New(agent.Config{
		Name: "h1", DataDir: filepath.Join(dir, "data"), Socket: filepath.Join(dir, "s"), Init: true,
		Bind: "127.0.0.1", Driver: "process", Services: "forward", DNS: "off", Logger: slog.Default(),
	})
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return a.Run(ctx)
}

func TestProgramWithAnEmbeddedAgentStartsTheHelperProcesses(t *testing.T) {
	p := start(t, withCall)
	for _, app := range []string{"db", "shop", "single"} {
		p.await(app, ready)
	}
	waittest.For(t, "the helpers run", func() error {
		if got, want := p.helpers(), []string{"collector", "forwarder", "keeper"}; !slices.Equal(got, want) {
			return fmt.Errorf("the helpers are %q, want %q", got, want)
		}
		return nil
	})
	p.checkMainRanOnce()
}

func TestStatusSaysThatAnEmbeddingProgramMustCallRunHelper(t *testing.T) {
	p := start(t, withoutCall)
	p.await("db", ready)
	for _, app := range []string{"shop", "single"} {
		p.await(app, func(c topology.CopyStatus) bool { return strings.Contains(c.Why, "must call agent.RunHelper") })
	}
	p.checkMainRanOnce()
}

func ready(c topology.CopyStatus) bool { return c.Ready }

// program is a running program that embeds an agent.
type program struct {
	t      *testing.T
	path   string
	client *wire.Client
}

// start runs the program with three apps: db needs no helper, shop a forwarder, and single a keeper.
func start(t *testing.T, name string) *program {
	t.Helper()
	tiertest.Slow(t, "runs an agent in real time")
	dir, err := os.MkdirTemp("", "emb") // short, for the socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	p := &program{t: t, path: filepath.Join(dir, name)}
	self, err := os.ReadFile("/proc/self/exe")
	if err := errors.Join(err, os.Chmod(dir, 0o755), os.WriteFile(p.path, self, 0o755)); err != nil {
		t.Fatal(err)
	}
	if p.client, err = wire.Dial("unix:"+filepath.Join(dir, "s"), nil); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(p.path)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.stop(cmd) })

	sleep := []string{"sleep", "1000"}
	apps := []intent.App{
		{Name: "db", Run: intent.Run{Command: sleep}, Ports: map[string]intent.Port{"pg": {}}},
		{Name: "shop", Run: intent.Run{Command: sleep, Env: map[string]string{"DB": "${app.db.pg}"}}},
		{Name: "single", Run: intent.Run{Command: sleep}, Singleton: true},
	}
	waittest.For(t, "the mesh", func() error { return p.client.Get(t.Context(), "/v1/mesh", nil, nil) })
	if err := p.client.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Apps: apps}}, nil); err != nil {
		t.Fatal(err)
	}
	return p
}

// stop ends the agent, and then its helpers and copies, which outlive it.
func (p *program) stop(cmd *exec.Cmd) {
	p.client.CloseIdle()
	cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); err != nil {
		p.t.Errorf("the program ended: %v", err)
	}
	dir := filepath.Dir(p.path) + "/"
	for _, found := range []map[int][]string{processes("cmdline", p.path+"\x00"), processes("environ", "STATE_DIR="+dir)} {
		for pid := range found {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// await waits until the only copy of an app is as wanted.
func (p *program) await(app string, wanted func(topology.CopyStatus) bool) {
	p.t.Helper()
	waittest.For(p.t, "the status of "+app, func() error {
		var st topology.AppStatus
		err := p.client.Get(p.t.Context(), "/v1/status", url.Values{"app": {app}}, &st)
		if err == nil && (len(st.Copies) != 1 || !wanted(st.Copies[0])) {
			err = fmt.Errorf("the copies of %s are %+v", app, st.Copies)
		}
		return err
	})
}

// helpers returns the first arguments of the program's processes, sorted.
func (p *program) helpers() (names []string) {
	for _, argv := range processes("cmdline", p.path+"\x00") {
		if len(argv) > 1 {
			names = append(names, argv[1])
		}
	}
	slices.Sort(names)
	return names
}

func (p *program) checkMainRanOnce() {
	p.t.Helper()
	if runs, _ := filepath.Glob(filepath.Join(filepath.Dir(p.path), "main.*")); len(runs) != 1 {
		p.t.Errorf("main ran %d times, want once", len(runs))
	}
}

// processes returns the fields of a file below /proc/PID, for each process whose file has mark.
func processes(file, mark string) map[int][]string {
	found := map[int][]string{}
	paths, _ := filepath.Glob("/proc/[0-9]*/" + file)
	for _, path := range paths {
		if b, _ := os.ReadFile(path); bytes.Contains(b, []byte(mark)) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			found[pid] = strings.Split(strings.TrimSuffix(string(b), "\x00"), "\x00")
		}
	}
	return found
}
