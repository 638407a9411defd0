//go:build amd64 || arm64

package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// guestVariable has the path of the guest in a process that a test has started.
const guestVariable = "SANDBOX_TEST_GUEST"

var patient = Limits{Time: time.Minute}

func guestPath(t testing.TB) string {
	if path := os.Getenv(guestVariable); path != "" {
		return path
	}
	return tiertest.Program(t, "internal/live/sandbox/testdata/guest")
}

func cPath(t *testing.T, compiler string) string {
	if _, err := exec.LookPath(compiler); err != nil {
		t.Skip("needs " + compiler)
	}
	return tiertest.Built(t, "sandbox-"+compiler, func(path string) error {
		return tiertest.Run(".", compiler, "-static", "-pthread", "-o", path, "testdata/threads.c")
	})
}

func TestBuildProgramsThatRunInTheSandbox(t *testing.T) {
	guestPath(t)
	cPath(t, "cc")
	cPath(t, "musl-gcc")
}

func load(t testing.TB, path string) *Program {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	p, err := Load(f)
	must(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// expect runs a program, and matches its output, or else its error, against a pattern.
func expect(t *testing.T, p *Program, limits Limits, input, want string) {
	t.Helper()
	out, err := p.Run(t.Context(), []byte(input), limits)
	if err != nil {
		out = []byte(err.Error())
	}
	if !regexp.MustCompile("^" + want + "$").Match(out) {
		t.Errorf("%.40q: got %.400q, want %s", input, out, want)
	}
}

func needRoot(t *testing.T) {
	if _, err := mountEmptyTmpfs(); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root that may mount")
	}
}

func TestRun(t *testing.T) {
	guest := guestPath(t)
	p := load(t, guest)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	file := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(file, nil, 0o644))
	const refused, missing = "it exited with status 1: .*operation not permitted", "it exited with status 1: .*function not implemented"
	for input, want := range map[string]string{
		"echo\n{}":                              `\{\}`,
		"ignore\n" + strings.Repeat("x", 1<<20): "",
		"environment":                           `\[GOMAXPROCS=1 GOMEMLIMIT=201326592\]`,
		"fork " + guest:                         "it tried to start a process",
		"exec " + guest:                         "it tried to start a process",
		"threads 50":                            "",
		"threads 9000":                          "it started too many threads",
		"print 1":                               "it printed more than 2 MiB",
		"print 2":                               "it printed more than 2 MiB",
		"grow 150":                              "",
		"grow 1000":                             "it used more than 256 MiB of memory",
		"allocate 1000":                         "it used more than 256 MiB of memory",
		"allocate 100000":                       "it used more than 256 MiB of memory",
		"protect 400":                           "it used more than 256 MiB of memory",
		"leave":                                 `it was ended by signal 9 \(killed\)`,
		"panic":                                 `it exited with status 2: panic: strings: negative Repeat count \(in main.main at main.go:\d+\)`,
		"fail 7\nno queue":                      "it exited with status 7: no queue",
		"read " + file:                          refused,
		"stat " + file:                          missing,
		"connect " + listener.Addr().String():   refused,
		"signal " + strconv.Itoa(os.Getpid()):   missing,
		"trace":                                 missing,
		"share":                                 refused,
		"memfd":                                 missing,
		"uring":                                 missing,
	} {
		expect(t, p, patient, input, want)
	}
	expect(t, p, Limits{Time: 50 * time.Millisecond}, "hang", "it ran for more than 50ms")
	expect(t, p, Limits{Time: time.Minute, Output: 3}, "echo\nabc", "abc")
	expect(t, p, Limits{Time: time.Minute, Output: 3}, "echo\nabcd", "it printed more than 3 B")

	view := "[" + strings.Repeat(`{"labels":{"site":"a"},"load":1.5,"name":"h1"},`, 42_000) + "{}]\n" // 2 MB
	if out, err := p.Run(t.Context(), []byte("json\n"+view), Limits{Time: time.Minute, Memory: 128 << 20}); string(out) != view {
		t.Errorf("a large view in half the memory: %d bytes, %v", len(out), err)
	}
	must(t, p.Close())
	expect(t, p, patient, "echo", "it is closed")
}

func TestHangingProgramIsStoppedAfterTheDefaultLimitOfOneSecond(t *testing.T) {
	expect(t, load(t, guestPath(t)), Limits{}, "hang", "it ran for more than 1s")
}

func TestCProgramsRunInTheSandbox(t *testing.T) {
	for _, compiler := range []string{"cc", "musl-gcc"} {
		p := load(t, cPath(t, compiler))
		expect(t, p, patient, "hello", "hello")
		expect(t, p, patient, "fork", "it tried to start a process")
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

func TestLoadRefusesUnsuitableExecutables(t *testing.T) {
	foreign := headers()[map[string]string{"amd64": "arm64", "arm64": "amd64"}[runtime.GOARCH]]
	for want, r := range map[string]io.Reader{
		"it is larger than 96 MiB": zeros{},
		"it is a script":           strings.NewReader("#!/bin/sh"),
		"it is built for linux/a":  bytes.NewReader(foreign),
	} {
		if _, err := Load(r); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func children(parent int) (found []int) {
	pids, _ := program.Pids()
	for _, pid := range pids {
		if st, err := program.ReadStat(pid); err == nil && st.Parent == parent {
			found = append(found, pid)
		}
	}
	return found
}

// awaitGuest returns the pid of a process's guest, once that runs its own code.
func awaitGuest(t *testing.T, parent int) (guest int) {
	waittest.Until(t, "the guest runs", func() bool {
		return slices.ContainsFunc(children(parent), func(pid int) bool {
			guest = pid
			args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			return string(args) == processName+"\x00"
		})
	})
	return guest
}

// TestProcess looks at a running program from outside, and then stops it.
func TestProcess(t *testing.T) {
	p := load(t, guestPath(t))
	inherited, err := unix.Open("/dev/null", unix.O_RDONLY, 0) // stays open over an exec
	must(t, err)
	defer unix.Close(inherited)
	if score, err := os.ReadFile("/proc/self/oom_score_adj"); err == nil { // root may lower it
		_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-1"), 0)
		defer os.WriteFile("/proc/self/oom_score_adj", score, 0)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { _, err := p.Run(ctx, []byte("hang"), patient); ended <- err }()
	pid := awaitGuest(t, os.Getpid())
	dir := "/proc/" + strconv.Itoa(pid)

	want := []string{`CapPrm:\s+0+`, `CapAmb:\s+0+`, `NoNewPrivs:\s+1`, `Seccomp:\s+2`, `Max core file size +1 +1 .*`, `score \d+`}
	unenforced := MissingProtections()
	if !slices.Contains(unenforced, ownUser) {
		want = append(want, `Uid:(\s+79\d{4}){4}`, `Gid:(\s+79\d{4}){4}`, `Groups:\s*`)
	}
	if os.Geteuid() == 0 {
		want = append(want, `Uid:(\s+[1-9]\d*){4}`)
	}
	if !slices.Contains(unenforced, ownPIDs) {
		want = append(want, `NSpid:.*\s1`)
	}
	waittest.For(t, "the guest is confined", func() error {
		status, _ := os.ReadFile(dir + "/status")
		limits, _ := os.ReadFile(dir + "/limits")
		score, _ := os.ReadFile(dir + "/oom_score_adj")
		text := fmt.Sprintf("%s%sscore %s", status, limits, score)
		for _, line := range want {
			if !regexp.MustCompile("(?m)^" + line + "$").MatchString(text) {
				return fmt.Errorf("no line %s in\n%s", line, text)
			}
		}
		return nil
	})
	if entries, err := os.ReadDir(dir + "/root"); !slices.Contains(unenforced, emptyRoot) {
		if refusal := os.Mkdir(dir+"/root/"+filepath.Base(t.TempDir()), 0o700); len(entries) > 0 || err != nil || !errors.Is(refusal, unix.EROFS) {
			t.Errorf("the root has %v, %v, and a write gives %v", entries, err, refusal)
		}
	}
	if attr, err := unix.SchedGetAttr(pid, 0); err != nil || attr.Nice < 0 {
		t.Errorf("priority: %+v, %v", attr, err)
	}
	files, _ := filepath.Glob(dir + "/fd/*")
	for _, file := range files {
		if target, _ := os.Readlink(file); strings.HasPrefix(target, "/") {
			t.Errorf("%s is %s", file, target)
		}
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) || len(children(os.Getpid())) > 0 {
		t.Errorf("got %v, and the children %v", err, children(os.Getpid()))
	}
}

func TestRunsInTheSandboxLeakNoDescriptorsOrProcesses(t *testing.T) {
	p := load(t, guestPath(t))
	expect(t, p, patient, "echo", "")
	before, _ := os.ReadDir("/proc/self/fd")
	var runs sync.WaitGroup
	for i := range 4 {
		runs.Go(func() {
			for n := range 17 {
				expect(t, p, patient, fmt.Sprint("echo\n", i, n), fmt.Sprint(i, n))
				expect(t, p, patient, "print 1", "it printed .*")
				expect(t, p, Limits{Time: time.Duration(1+n) * 200 * time.Microsecond}, "hang", "it ran for .*")
			}
		})
	}
	runs.Wait()
	if after, _ := os.ReadDir("/proc/self/fd"); len(after) > len(before) || len(children(os.Getpid())) > 0 {
		t.Errorf("%d descriptors, before %d; children %v", len(after), len(before), children(os.Getpid()))
	}
}

// again returns a command that runs tests of this package in another process, which any user may start.
func again(t *testing.T, tests string) *exec.Cmd {
	dir, err := os.MkdirTemp("", "sandbox")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	self, err := os.Executable()
	must(t, err)
	must(t, tiertest.Run(dir, "install", self, "test"))
	must(t, tiertest.Run(dir, "install", guestPath(t), "guest"))
	must(t, os.Chmod(dir, 0o755))
	cmd := exec.Command(dir+"/test", "-test.run", "^("+tests+")$")
	cmd.Dir, cmd.Env = dir, []string{guestVariable + "=" + dir + "/guest"}
	return cmd
}

// withoutCall takes a system call from the calling thread and its children, as Docker's filter does.
func withoutCall(number uint32) error {
	code := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: number, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: verdictUnknown},
		{Code: unix.BPF_RET | unix.BPF_K, K: verdictAllow},
	}
	return new(spawn.Script).Add("filter", unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, &unix.SockFprog{Len: 4, Filter: &code[0]}).Run()
}

// TestSandboxTestsPassUnderOtherPrivilegesAndNamespaces repeats the tests in a process that has other rights or settings.
func TestSandboxTestsPassUnderOtherPrivilegesAndNamespaces(t *testing.T) {
	tiertest.Heavy(t, "repeats the tests of the package with other rights")
	if want, ok := os.LookupEnv("SANDBOX_TEST_UNENFORCED"); ok {
		if got := strings.Join(MissingProtections(), ","); got != want {
			t.Errorf("unenforced: got %q, want %q", got, want)
		}
		return
	}
	needRoot(t)
	ids := []syscall.SysProcIDMap{{Size: 1 << 16}}
	for name, c := range map[string]struct {
		attr       syscall.SysProcAttr
		thread     func() error // changes the thread that starts the process
		unenforced []string
	}{
		"favoured root": {thread: func() error { return unix.Setpriority(unix.PRIO_PROCESS, 0, -5) }},
		"user": {
			attr:       syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}, AmbientCaps: []uintptr{unix.CAP_NET_BIND_SERVICE}},
			unenforced: []string{ownPIDs, emptyRoot, ownUser},
		},
		"root in a container": {
			thread: func() error {
				return errors.Join(unix.Prctl(unix.PR_CAPBSET_DROP, unix.CAP_SYS_ADMIN, 0, 0, 0), withoutCall(unix.SYS_CLONE3))
			},
			unenforced: []string{ownPIDs, emptyRoot},
		},
		"root in a user namespace": {
			attr:       syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNS, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true},
			unenforced: []string{ownUser},
		},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := again(t, "TestRun|TestProcess|TestSandboxTestsPassUnderOtherPrivilegesAndNamespaces")
			cmd.SysProcAttr, cmd.Env = &c.attr, append(cmd.Env, "SANDBOX_TEST_UNENFORCED="+strings.Join(c.unenforced, ","))
			done := make(chan struct{})
			go program.RunOnDedicatedThread(func() {
				defer close(done)
				if c.thread != nil {
					if err := c.thread(); err != nil {
						t.Error(err)
					}
				}
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Errorf("%v\n%s", err, out)
				}
			})
			<-done
		})
	}
}

func TestProgramDiesWithItsParent(t *testing.T) {
	tiertest.Slow(t, "runs a real program")
	if os.Getenv(guestVariable) != "" {
		expect(t, load(t, guestPath(t)), Limits{Time: time.Hour}, "hang", "")
		return
	}
	cmd := again(t, t.Name())
	must(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	pid := awaitGuest(t, cmd.Process.Pid)
	must(t, cmd.Process.Kill())
	waittest.Until(t, "the guest has ended", func() bool {
		st, err := program.ReadStat(pid)
		return err != nil || !st.Running()
	})
}

// BenchmarkRun compares the median of one run with that of a plain exec of the same program.
func BenchmarkRun(b *testing.B) {
	const input, rounds = "echo\n{}", 201
	path := guestPath(b)
	p := load(b, path)
	var confined, plain []time.Duration
	for range rounds * b.N {
		start := time.Now()
		_, err := p.Run(b.Context(), []byte(input), patient)
		confined = append(confined, time.Since(start))
		must(b, err)
		cmd := exec.Command(path)
		cmd.Stdin, cmd.Env = strings.NewReader(input), []string{"GOMAXPROCS=1"}
		start = time.Now()
		_, err = cmd.Output()
		plain = append(plain, time.Since(start))
		must(b, err)
	}
	median := func(d []time.Duration) float64 { slices.Sort(d); return float64(d[len(d)/2].Microseconds()) }
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(confined), "sandbox-µs")
	b.ReportMetric(median(plain), "plain-µs")
	b.ReportMetric(median(confined)/median(plain), "sandbox/plain")
}
