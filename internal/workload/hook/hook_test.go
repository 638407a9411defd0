//go:build linux

package hook

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patience bounds each wait on a busy machine.
const patience = 30 * time.Second

// shell is a script with a directory that anybody may write in as $1.
func shell(t *testing.T, text string) (c Command, dir string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "hook")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	return Command{Name: "test", Argv: []string{"/bin/sh", "-c", text, "sh", dir}, Timeout: patience, Output: 1 << 10, Errors: true}, dir
}

// pidIn returns the process that has written its number into a file.
func pidIn(t *testing.T, path string) (pid int) {
	t.Helper()
	waittest.Until(t, "a number in "+path, func() bool {
		b, _ := os.ReadFile(path)
		n, err := strconv.Atoi(strings.TrimSuffix(string(b), "\n"))
		pid = n
		return err == nil && strings.HasSuffix(string(b), "\n")
	})
	return pid
}

func alive(pid int) bool {
	st, err := program.ReadStat(pid)
	return err == nil && st.Running()
}

// left lists the groups that commands of this process have left.
func left(t *testing.T) []string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(ownCgroupDir(), cgroupPrefix+"*-"+strconv.Itoa(os.Getpid())+"-*"))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// TestCommandRunsUnprivilegedInACleanEnvironment: a command has no privileges and only its own environment. Both of
// its streams are captured.
func TestCommandRunsUnprivilegedInACleanEnvironment(t *testing.T) {
	tiertest.Heavy(t, "checks more as root")
	c, _ := shell(t, `echo "$(id -u) $(id -G) $(pwd) $(umask) $#"; env | sort; grep -E '^(NoNewPrivs|Cap...):' /proc/self/status; echo said >&2; cat`)
	c.Env = []string{"A=1"}
	out, err := Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	who := strconv.Itoa(defaultUID)
	if os.Geteuid() != 0 {
		who = strconv.Itoa(os.Geteuid())
	}
	said := string(out)
	if first, _, _ := strings.Cut(said, "\n"); os.Geteuid() == 0 && first != who+" "+who+" / 0077 1" {
		t.Errorf("it is %q", first)
	}
	for _, want := range []string{"A=1\n", "PATH=/usr/local/sbin", "NoNewPrivs:\t1", "said\n"} {
		if !strings.Contains(said, want) {
			t.Errorf("%q is missing of:\n%s", want, said)
		}
	}
	for line := range strings.Lines(said) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		if strings.HasPrefix(name, "Cap") && name != "CapBnd" && strings.Trim(value, "\t0") != "" && os.Geteuid() == 0 {
			t.Errorf("it has %s", line)
		}
		if strings.HasPrefix(line, "GO") {
			t.Errorf("its environment has %s", line)
		}
	}
	if b, _ := os.ReadFile("/proc/self/status"); strings.Contains(string(b), "NoNewPrivs:\t1") {
		t.Error("this process itself was confined")
	}
	if l := left(t); len(l) > 0 {
		t.Errorf("left behind: %v", l)
	}
}

func TestHookRunsAsTheNamedUserAndRejectsAnUnknownOne(t *testing.T) {
	tiertest.NeedRoot(t, "to change the user")
	for user, want := range map[string]string{"nobody": "65534\n", "0": "0\n", "root": "0\n"} {
		c, _ := shell(t, "id -u")
		c.User = user
		if out, err := Run(t.Context(), c); err != nil || string(out) != want {
			t.Errorf("%s: %q, %v", user, out, err)
		}
	}
	c, _ := shell(t, "id -u")
	c.User = "no-such-one"
	if _, err := Run(t.Context(), c); err == nil || !strings.Contains(err.Error(), "no such user") {
		t.Error(err)
	}
}

func TestCommandHasTheVariablesOfItsAccount(t *testing.T) {
	u, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("HOME", "/of/the/agent")
	c, _ := shell(t, "echo $HOME $USER $LOGNAME")
	if c.Env = []string{"LOGNAME=declared"}; os.Geteuid() == 0 {
		c.User = "0"
	}
	if out, err := Run(t.Context(), c); err != nil || string(out) != u.HomeDir+" "+u.Username+" declared\n" {
		t.Errorf("%q, %v", out, err)
	}
}

// TestEachCommandGetsHalfOfTheTasks uses plain files, because few machines let a test have the controller pids.
func TestEachCommandGetsHalfOfTheTasks(t *testing.T) {
	for limit, want := range map[string]int{"4915\n": 2457, "max\n": 0} {
		dir := t.TempDir()
		if err := writeSetting(dir, "pids.max", limit); err != nil {
			t.Fatal(err)
		}
		parent := shareTasksOf(dir)
		controllers, _ := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control"))
		if parent.maxTasks != want || (string(controllers) == "+pids") != (want > 0) {
			t.Errorf("limit %q: %+v, controllers %q", limit, parent, controllers)
		}
	}
}

// TestRunReturnsExitStatusAndOutput: Run returns the exit status and the output.
func TestRunReturnsExitStatusAndOutput(t *testing.T) {
	c, _ := shell(t, "echo almost; exit 3")
	out, err := Run(t.Context(), c)
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ExitCode() != 3 || string(out) != "almost\n" {
		t.Errorf("%q, %v", out, err)
	}
	c.Argv = []string{"/nowhere/to be found"}
	if _, err := Run(t.Context(), c); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("not there: %v", err)
	}
	for _, bad := range []Command{
		{}, {Argv: []string{"true"}, Timeout: 1, Output: 1}, {Argv: []string{"/bin/true"}, Output: 1}, {Argv: []string{"/bin/true"}, Timeout: 1},
	} {
		if _, err := Run(t.Context(), bad); err == nil {
			t.Errorf("%+v was run", bad)
		}
	}
}

// TestTimeoutKillsTheCommandAndItsChildren checks that a timeout kills the command and its children. With cgroups, that
// includes children that left the session.
func TestTimeoutKillsTheCommandAndItsChildren(t *testing.T) {
	tiertest.Heavy(t, "makes control groups")
	c, dir := shell(t, `trap "" TERM; sleep 1000 & echo $! >$1/near; setsid sh -c 'echo $$ >'$1'/far; exec sleep 1000' & until test -s $1/far; do sleep 0.01; done; echo waiting; wait`)
	grouped := cgroupParent{dir: ownCgroupDir()}.makeCgroup("try")
	grouped.remove()
	ctx, cancel := context.WithCancelCause(t.Context())
	watched := make(chan struct{})
	go func() { // time out only after all processes exist, however busy the machine is
		defer close(watched)
		for !t.Failed() {
			if b, _ := os.ReadFile(filepath.Join(dir, "far")); strings.HasSuffix(string(b), "\n") {
				break
			}
			<-time.After(time.Millisecond)
		}
		cancel(ErrTooSlow)
	}()
	_, err := Run(ctx, c)
	<-watched
	if err == nil {
		t.Error("it ended well")
	}
	near, far := pidIn(t, filepath.Join(dir, "near")), pidIn(t, filepath.Join(dir, "far"))
	waittest.Until(t, "the end of its child", func() bool { return !alive(near) })
	if grouped == nil {
		if p, err := os.FindProcess(far); err == nil {
			_ = p.Kill()
		}
		t.Skip("needs a cgroup v2 in which groups can be made")
	}
	waittest.Until(t, "the end of the child that had left", func() bool { return !alive(far) })
	if l := left(t); len(l) > 0 {
		t.Errorf("left behind: %v", l)
	}
}

// TestStaleCgroupsAreRemoved checks that RemoveStaleCgroups ends the commands that a killed process left, and no others.
func TestStaleCgroupsAreRemoved(t *testing.T) {
	tiertest.Heavy(t, "makes control groups")
	parent := cgroupParent{dir: ownCgroupDir()}
	mine, other := parent.makeCgroup("swept"), parent.makeCgroup("kept")
	if mine == nil {
		t.Skip("needs a cgroup v2 in which groups can be made")
	}
	defer other.remove()
	cmd := exec.Command("sleep", "1000")
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	mine.addTo(cmd.SysProcAttr)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	mine.fd.Close()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	RemoveStaleCgroups("swept")
	if err := <-ended; err == nil {
		t.Error("it ended well")
	}
	if _, err := os.Stat(other.dir); err != nil {
		t.Errorf("the group of another: %v", err)
	}
}

func TestSlowCommandFailsWithErrTooSlow(t *testing.T) {
	c, _ := shell(t, "exec sleep 1000")
	c.Timeout = 50 * time.Millisecond
	if out, err := Run(t.Context(), c); !errors.Is(err, ErrTooSlow) || len(out) > 0 {
		t.Errorf("%q, %v", out, err)
	}
}

// TestExcessOutputKillsTheCommandOrIsTruncated: on excess output a strict command is killed. Otherwise the end of the output
// is kept.
func TestExcessOutputKillsTheCommandOrIsTruncated(t *testing.T) {
	c, _ := shell(t, "exec yes")
	c.Output, c.Strict = 100, true
	if out, err := Run(t.Context(), c); !errors.Is(err, ErrTooMuch) || len(out) != 100 {
		t.Errorf("%d bytes, %v", len(out), err)
	}
	c, _ = shell(t, "i=0; while test $i -lt 1000; do echo line $i; i=$((i+1)); done")
	c.Output = 18
	if out, err := Run(t.Context(), c); err != nil || string(out) != "line 998\nline 999\n" {
		t.Errorf("%q, %v", out, err)
	}
}
