//go:build linux

package container

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Process describes a process to start in a container: the copy's program, or a command next to it.
type Process struct {
	Argv   []string
	Env    []string
	Files  [3]uintptr // stdin, stdout and stderr; each descriptor is above 2, or already has its final number
	Cgroup *os.File   // directory of the v2 cgroup to start the process in; nil means the caller's
	Groups []string   // the cgroup.procs files of the v1 cgroups to start the process in
	// Terminal is the path of the terminal that stdin, stdout and stderr are connected to, or empty if there is none.
	Terminal string
	// Tied makes the kernel kill the process when the calling thread exits. The caller must be locked to its OS thread.
	Tied bool
	// Sibling, if set, makes the process a child of the caller's parent; see spawn.Script.StartSiblingProcess. No pid and no
	// pidfd are returned then.
	Sibling func(pid int) error
}

// Start starts the first process of a copy, and returns after its exec.
func (n *Namespace) Start(proc Process) (pid, pidfd int, err error) {
	s := &spawn.Script{}
	network, err := n.plan.addEnterNetNamespace(s)
	if err != nil {
		return 0, -1, err
	}
	defer network.Close()

	n.init.End()
	if n.used {
		n.volatile.reset()
	}
	if n.used = true; n.plan.OneOff {
		n.plan.chownPipes(proc)
	}

	if proc.Files[0] == 0 { // namespaceScript closes descriptor 0
		stdin, err := unix.FcntlInt(0, unix.F_DUPFD_CLOEXEC, 3)
		if err != nil {
			return 0, -1, fmt.Errorf("duplicate the standard input: %w", err)
		}
		defer unix.Close(stdin)
		proc.Files[0] = uintptr(stdin)
	}

	defer closeAll(addCgroupV1JoinSyscalls(s, proc.Groups))
	s.Add("enter the mount namespace", unix.SYS_SETNS, n.file.Fd(), unix.CLONE_NEWNS)
	s.Append(n.namespaceScript)
	if n.plan.Init {
		return n.startWithInit(s, proc)
	}
	if pid, pidfd, err = n.plan.startProcess(s, n.processScript, proc, n.plan.OwnPID); pid != 0 {
		n.keepMountNamespaceOpen(pid)
	}
	return pid, pidfd, err
}

// keepMountNamespaceOpen keeps the mount namespace of the given process open until the next start. Otherwise the kernel would tear the
// namespace down before it reports the process's exit, which makes a restart 25 % slower.
func (n *Namespace) keepMountNamespaceOpen(pid int) {
	earlier := n.latest
	n.latest, _ = os.Open("/proc/" + strconv.Itoa(pid) + "/ns/mnt") // fails, harmlessly, if the process has already exited
	earlier.Close()
}

// ErrNotRunning is returned when a command is to run in the container of a copy that is not running.
var ErrNotRunning = fmt.Errorf("the copy does not run: %w", unix.ESRCH)

// ExecInContainer starts a command in the namespaces of a copy's first process, and returns after its exec.
func (p *Plan) ExecInContainer(mainProcess workload.Instance, proc Process) (pid, pidfd int, err error) {
	setup, err := p.processScript()
	if err != nil {
		return 0, -1, err
	}
	target, err := unix.PidfdOpen(mainProcess.Pid, 0)
	if err != nil {
		return 0, -1, ErrNotRunning
	}
	defer unix.Close(target)
	if st, err := program.ReadStat(mainProcess.Pid); err != nil || st.Start != mainProcess.StartTime || !st.Running() {
		return 0, -1, ErrNotRunning
	}
	p.chownPipes(proc)
	return p.startInNamespacesOf(target, setup, proc)
}

// chownPipes gives the pipes among a process's standard streams to the copy's user, who can then open /dev/stdout.
func (p *Plan) chownPipes(proc Process) {
	for _, stream := range proc.Files {
		if st := new(unix.Stat_t); unix.Fstat(int(stream), st) == nil && st.Mode&unix.S_IFMT == unix.S_IFIFO {
			_ = unix.Fchown(int(stream), int(p.User.UID), -1) // best effort: the inherited descriptor works even if this fails
		}
	}
}

// startInNamespacesOf starts a process in the namespaces of another process, which is given by its pidfd.
func (p *Plan) startInNamespacesOf(targetPidfd int, setup *spawn.Script, proc Process) (pid, pidfd int, err error) {
	s := &spawn.Script{}
	defer closeAll(addCgroupV1JoinSyscalls(s, proc.Groups))
	if p.OwnNet {
		s.Add("enter the copy's network", unix.SYS_SETNS, targetPidfd, unix.CLONE_NEWNET)
	}
	s.Add("enter the copy", unix.SYS_SETNS, targetPidfd, p.namespaces())

	if proc.Terminal != "" && !p.Rights.Privileged { // the host's terminal has no path in the copy's /dev/pts, so mount it at /dev/console
		terminal, err := unix.OpenTree(unix.AT_FDCWD, proc.Terminal, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		if err != nil {
			return 0, -1, fmt.Errorf("bind the terminal %s: %w", proc.Terminal, err)
		}
		defer unix.Close(terminal)
		s.Add("copy the mount namespace", unix.SYS_UNSHARE, unix.CLONE_NEWNS)
		s.Add("mount the terminal", unix.SYS_MOVE_MOUNT, terminal, "", unix.AT_FDCWD, console, unix.MOVE_MOUNT_F_EMPTY_PATH)
	}

	if failed := inPIDNamespace(targetPidfd, func() { pid, pidfd, err = p.startProcess(s, setup, proc, false) }); failed != nil {
		return 0, -1, failed
	}
	return pid, pidfd, err
}

// startProcess starts a process in the container. The first script must hold the system calls that enter the container's
// namespaces. After those, the process connects its standard streams, runs the setup script, and executes the program.
func (p *Plan) startProcess(enterScript, setupScript *spawn.Script, proc Process, newPID bool) (pid, pidfd int, err error) {
	addStreams(enterScript, proc.Files)
	// Close the descriptors inherited from the agent. Otherwise a malicious image could reach host directories through
	// /proc/self/fd/N. The systemd launcher is a separate process without such descriptors, so it skips this.
	if proc.Sibling == nil {
		enterScript.Add("close the agent's files", unix.SYS_CLOSE_RANGE, 3, math.MaxInt32, 0)
	}
	if proc.Terminal != "" {
		enterScript.Add("take the terminal", unix.SYS_IOCTL, 0, unix.TIOCSCTTY, 1)
		enterScript.Add("give the terminal to the user", unix.SYS_FCHOWN, 0, p.User.UID, -1)
	}

	enterScript.Append(setupScript)
	addParentDeathSignal(enterScript, proc)
	p.addExec(enterScript, proc)
	attr := spawn.Attr{NewPID: newPID, Cgroup: proc.Cgroup}
	if proc.Sibling != nil {
		err = enterScript.StartSiblingProcess(attr, proc.Sibling)
	} else {
		pid, pidfd, err = enterScript.Start(attr)
	}
	return pid, pidfd, explainExec(err, proc)
}

// addStreams gives the process a session, and its standard streams.
func addStreams(s *spawn.Script, files [3]uintptr) {
	s.Add("start a session", unix.SYS_SETSID)
	for to, from := range files {
		if from == uintptr(to) {
			s.Add("keep a standard stream", unix.SYS_FCNTL, from, unix.F_SETFD, 0)
		} else {
			s.Add("connect a standard stream", unix.SYS_DUP3, from, to, 0)
		}
	}
}

// addParentDeathSignal adds, if proc.Tied is set, the call that has the process killed when its parent thread exits. It must
// follow the change of user, which clears that setting.
func addParentDeathSignal(s *spawn.Script, proc Process) {
	if proc.Tied {
		s.Add("tie the process to its parent", unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, unix.SIGKILL)
	}
}

func resetPriority(s *spawn.Script) {
	if current, err := unix.SchedGetAttr(os.Getpid(), 0); err == nil && (current.Priority > 0 || current.Nice < 0) {
		s.Add("reset the priority", unix.SYS_SCHED_SETATTR, 0, &unix.SchedAttr{Size: unix.SizeofSchedAttr}, 0)
	}
}

// defaultTimerSlack is the kernel's default timer slack, in nanoseconds. The agent runs with another value.
const defaultTimerSlack = 50_000

// processScript returns the system calls that set up every process of a copy: umask, priority, resource limits, user and
// working directory.
func (p *Plan) processScript() (*spawn.Script, error) {
	s := &spawn.Script{}
	s.Add("set the umask", unix.SYS_UMASK, p.Settings.UmaskBits())
	s.Add("leave the agent's keyring", unix.SYS_KEYCTL, unix.KEYCTL_JOIN_SESSION_KEYRING, 0).Tolerate(unix.ENOSYS, unix.EPERM)
	s.Add("reset the timer slack", unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, defaultTimerSlack)
	resetPriority(s)

	if n := uint64(p.Settings.OpenFiles); n > 0 {
		s.Add(fmt.Sprintf("allow %d open files (run.open_files)", n), unix.SYS_PRLIMIT64, 0, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: n, Max: n}, 0)
	}
	if err := addUlimits(s, p.Ulimits); err != nil {
		return nil, err
	}
	if p.Settings.NoCore { // EPERM is tolerated: it only means that the limit is already lower
		limit := &unix.Rlimit{Cur: workload.NoCoreLimit, Max: workload.NoCoreLimit}
		s.Add("forbid core dumps", unix.SYS_PRLIMIT64, 0, unix.RLIMIT_CORE, limit, 0).Tolerate(unix.EPERM)
	}

	drop, err := p.dropPrivilegesScript()
	if err != nil {
		return nil, err
	}
	s.Append(drop)
	s.Add("enter the working directory "+p.Dir, unix.SYS_CHDIR, p.Dir) // after dropping privileges, so that the path cannot escape through /proc/1/root
	return s, nil
}

const stepExec = "execute"

// addExec adds the system calls that execute the program. Like execvp(3), they try each candidate path in turn until one
// works.
func (p *Plan) addExec(s *spawn.Script, proc Process) {
	argv, env := s.ToCStrings(stepExec, proc.Argv), s.ToCStrings(stepExec, proc.Env)
	for i, path := range image.Candidates(proc.Argv[0], searchPath(proc.Env), p.Dir) {
		if i > 0 {
			s.Tolerate(unix.ENOENT, unix.ENOTDIR, unix.EACCES)
		}
		s.Add(stepExec, unix.SYS_EXECVE, path, argv, env)
	}
}

func searchPath(env []string) string {
	for _, kv := range env {
		if value, ok := strings.CutPrefix(kv, "PATH="); ok {
			return value
		}
	}
	return workload.PlainPath
}

// explainExec adds the likely cause to the errno of a failed exec.
func explainExec(err error, proc Process) error {
	failed, ok := errors.AsType[*spawn.Error](err)
	if !ok || failed.Step != stepExec {
		return err
	}
	name, hint := proc.Argv[0], ""
	switch {
	case failed.Errno == unix.ENOEXEC:
		hint = "; it is no program for this machine, nor a script with #!"
	case failed.Errno == unix.ENOENT && !strings.Contains(name, "/"):
		hint = "; the image has no such program that the user may execute in " + searchPath(proc.Env) + ", or lacks its interpreter"
	case failed.Errno == unix.ENOENT:
		hint = "; the image lacks the program or its interpreter, or it is a script with Windows line ends"
	}
	return fmt.Errorf("execute %q in the image: %w%s", name, failed.Errno, hint)
}

// transientErrnos are the errors after which it is worth trying to start the container again.
var transientErrnos = []syscall.Errno{
	unix.EAGAIN, unix.EBUSY, unix.EDQUOT, unix.EINTR, unix.EIO, unix.EMFILE, unix.ENFILE, unix.ENOMEM, unix.ENOSPC, unix.EROFS, unix.ESRCH, unix.ETXTBSY,
}

// WrapStartError converts an error of this package into a driver's error for a failed start. A permanent one becomes a StartError.
func WrapStartError(id workload.CopyID, err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok && slices.Contains(transientErrnos, errno) {
		return fmt.Errorf("start %s: %w", id, err)
	}
	return &workload.StartError{ID: id, Err: err}
}
