//go:build linux

package keeper

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// processTree manages the copy's processes: its main process and all descendants. The lease keeper process is their subreaper: it
// adopts any that loses its parent, so none can escape. It is not safe for concurrent use.
type processTree struct {
	program Program
	null    *os.File
	cg      *program.Cgroup
	forks   chan *forkRequest
	image   *container.Namespace // namespace of the copy's container image; nil if it has no image

	pid       int // pid of the copy's main process until it is reaped; otherwise 0
	startTime uint64
}

// forkRequest is one fork and exec, for the launcher thread.
type forkRequest struct {
	argv []string
	path string
	attr *syscall.ProcAttr
	pid  int
	err  error
	done chan struct{}
}

// prepare opens the resources that all starts share, and starts the launcher thread.
func (t *processTree) prepare(p Program) (err error) {
	t.program = p
	if t.null, err = os.Open(os.DevNull); err != nil {
		return err
	}
	if p.Cgroup != "" {
		if t.cg, err = program.OpenCgroup(p.Cgroup); err != nil {
			return err
		}
	}

	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}
	if p.Image != nil {
		if t.image, err = p.Image.Mount(p.Attach...); err != nil {
			return err
		}
	}

	t.forks = make(chan *forkRequest)
	ready := make(chan error)
	go t.runLauncher(ready)
	return <-ready
}

// runLauncher serves fork requests on a dedicated thread. The thread lives as long as the process, because a child gets
// its parent death signal when the thread that forked it ends.
func (t *processTree) runLauncher(ready chan error) {
	runtime.LockOSThread()
	confine := program.Confinement{
		Plain: t.program.Plain, Privileged: os.Geteuid() == 0, KeepGroups: t.program.KeepGroups, Settings: t.program.Settings,
		FileCapabilities: t.program.FileCapabilities,
	}
	_, err := program.ConfineThread(confine)
	ready <- err
	if err != nil {
		return
	}
	for f := range t.forks {
		if f.attr.Sys.AmbientCaps = confine.AmbientCaps(); t.image == nil {
			f.pid, f.err = syscall.ForkExec(f.path, f.argv, f.attr)
		} else {
			f.pid, f.err = t.startImage(f)
		}
		close(f.done)
	}
}

func (t *processTree) startImage(f *forkRequest) (int, error) {
	proc := container.Process{Argv: f.argv, Env: f.attr.Env, Files: [3]uintptr(f.attr.Files), Groups: t.program.Attach, Tied: true}
	if t.cg != nil {
		proc.Cgroup = t.cg.Dir
	}
	pid, pidfd, err := t.image.Start(proc)
	if err == nil {
		unix.Close(pidfd)
	}
	return pid, err
}

// start forks and execs the copy. The copy finds the sequence number of this start in GANGLION_START.
func (t *processTree) start(startNumber int) error {
	if err := t.reopenCgroup(); err != nil {
		return err
	}
	sys := &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL, Credential: t.credential()}
	if t.cg != nil {
		sys.UseCgroupFD, sys.CgroupFD = true, int(t.cg.Dir.Fd())
	}
	env := append(t.program.Env[:len(t.program.Env):len(t.program.Env)], "GANGLION_START="+strconv.Itoa(startNumber))
	f := &forkRequest{path: t.program.Path, argv: t.program.Argv, done: make(chan struct{}), attr: &syscall.ProcAttr{
		Dir: t.program.Dir, Env: env, Sys: sys,
		Files: []uintptr{t.null.Fd(), uintptr(syscall.Stdout), uintptr(syscall.Stderr)},
	}}
	t.forks <- f
	<-f.done
	if f.err != nil {
		return f.err
	}

	t.pid = f.pid
	if st, err := program.ReadStat(f.pid); err == nil {
		t.startTime = st.Start
	}
	t.afterStart()
	return nil
}

// reopenCgroup gets a usable handle to the copy's cgroup before a start. If the cgroup was killed, it is recreated, because
// newer kernels would kill any process that starts in it. Otherwise it is opened again by path, because the agent may have
// replaced it while it was empty.
func (t *processTree) reopenCgroup() error {
	if t.cg == nil {
		return nil
	}
	cg, err := t.cg.RecreateIfKilled()
	if err == nil && cg == t.cg {
		if cg, err = program.OpenCgroup(t.program.Cgroup); err != nil {
			cg, err = program.MakeCgroup(t.program.Cgroup)
		}
		if err == nil {
			t.cg.Close()
		}
	}
	if err == nil {
		t.cg = cg
	}
	return err
}

func (t *processTree) credential() *syscall.Credential {
	u := t.program.User
	if u == nil {
		return nil
	}
	return &syscall.Credential{Uid: u.UID, Gid: u.GID, Groups: u.Groups, NoSetGroups: u.Groups == nil}
}

// afterStart applies the settings that need a running process. A failure is not
// worth ending the copy.
func (t *processTree) afterStart() {
	pid := strconv.Itoa(t.pid)
	_ = program.MoveToV1Cgroups(t.program.Attach, t.pid, t.cg)
	// This process inherited a negative oom_score_adj from the agent, and passed it on to the copy. Reset the copy's score,
	// so that the OOM killer does not spare it.
	if b, err := os.ReadFile("/proc/self/oom_score_adj"); err == nil && len(b) > 0 && b[0] == '-' {
		_ = os.WriteFile("/proc/"+pid+"/oom_score_adj", []byte("0"), 0)
	}
}

// signalAll sends sig once to each process of the copy, and then SIGCONT in case the process is suspended. It signals the
// main process's group first, and then the descendants that have left that group. The main pid is safe to use, because it
// cannot be reused before the process is reaped.
func (t *processTree) signalAll(sig syscall.Signal) {
	if t.pid != 0 {
		_ = syscall.Kill(-t.pid, sig)
		_ = syscall.Kill(-t.pid, syscall.SIGCONT)
	}
	for pid, start := range descendants(os.Getpid()) {
		if st, err := program.ReadStat(pid); err == nil && st.Group != t.pid {
			program.SignalIfSameProcess(pid, start, sig)
			program.SignalIfSameProcess(pid, start, syscall.SIGCONT)
		}
	}
}

// kill kills all processes of the copy that it can find. A process that is being forked meanwhile is found by the next
// call, or at once if the copy has a cgroup.
func (t *processTree) kill() {
	if t.pid != 0 {
		_ = syscall.Kill(-t.pid, syscall.SIGKILL)
	}
	if t.cg != nil && t.cg.Populated() {
		_ = t.cg.KillAll()
	}
	for pid, start := range descendants(os.Getpid()) {
		program.KillIfSameProcess(pid, start)
	}
}

// allExited reports whether no process of the copy is left. It is enough to look for the keeper's direct children, because
// without children it has no descendants. The caller must have just called reap.
func (t *processTree) allExited() bool {
	err := unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return errors.Is(err, unix.ECHILD) && (t.cg == nil || !t.cg.Populated())
}

// reap reaps all exited children, and returns the exit status of the copy's main process if that is among them.
func (t *processTree) reap() (e ExitStatus, ok bool) {
	for {
		var ws syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &ws, syscall.WNOHANG, nil)
		if errors.Is(err, syscall.EINTR) {
			continue
		}
		if err != nil || pid <= 0 {
			return e, ok
		}
		if pid != t.pid || pid == 0 {
			continue
		}
		t.pid, ok = 0, true
		if ws.Signaled() {
			e.Signal = ws.Signal()
		} else {
			e.Code = ws.ExitStatus()
		}
	}
}

// descendants returns the start times of all running descendants of pid, by pid.
func descendants(pid int) map[int]uint64 {
	pids, err := program.Pids()
	if err != nil {
		return nil
	}

	children := map[int][]int{}
	starts := map[int]uint64{}
	for _, p := range pids {
		st, err := program.ReadStat(p)
		if err != nil {
			continue
		}
		children[st.Parent] = append(children[st.Parent], p)
		if st.Running() {
			starts[p] = st.Start
		}
	}

	below := map[int]uint64{}
	for todo := children[pid]; len(todo) > 0; {
		p := todo[0]
		todo = append(todo[1:], children[p]...)
		if start, ok := starts[p]; ok {
			below[p] = start
		}
	}
	return below
}

// errnoOf returns the errno of a failed exec, or 0 if err has none.
func errnoOf(err error) syscall.Errno {
	var errno syscall.Errno
	var path *fs.PathError
	if errors.As(err, &path) {
		return 0 // the error is from opening a file, not from the exec
	}
	errors.As(err, &errno)
	return errno
}
