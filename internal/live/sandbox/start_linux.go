//go:build amd64 || arm64

package sandbox

import (
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

const (
	processName = "ganglion-program" // the name in the list of processes

	// The range of uids for sandboxed programs. It must not overlap the uids of hook commands (799999) and of apps (800000
	// and up).
	firstUID, uids = 790_000, 9000
	nobody         = 65534

	maxThreads = 128
	maxFiles   = 16
	maxStack   = 8 << 20
	// Headroom above the memory limit for RLIMIT_DATA and RLIMIT_AS. The Go runtime maps tables that it hardly touches, and
	// reserves address space for more.
	dataSlack, addressSlack = 64 << 20, 2 << 30
)

// isolation says which optional parts of the sandbox are used. They depend on the privileges of this process and on its
// kernel.
type isolation struct {
	user, nobody bool // run under a private uid; or as nobody, if the user namespace lacks such uids
	pids, filter bool
	root         *os.File // an empty read-only directory, or nil
}

// probeIsolation finds out which parts of the sandbox work here, and caches the result. Only a refusal by the kernel
// turns a part off. Any other failure is returned and not cached, so that a shortage of memory or descriptors never
// weakens later runs.
func probeIsolation() (isolation, error) {
	probed.Lock()
	defer probed.Unlock()
	if probed.done {
		return probed.isolation, nil
	}

	var failure error
	allowed := func(err error) bool {
		errno, _ := errors.AsType[syscall.Errno](err)
		if !slices.Contains([]syscall.Errno{unix.EPERM, unix.EACCES, unix.ENOSYS, unix.EINVAL, unix.ENOSPC}, errno) {
			failure = errors.Join(failure, err)
		}
		return err == nil
	}

	i := isolation{user: allowed(isolation{user: true}.probe()), pids: allowed(isolation{pids: true}.probe()), filter: allowed(isolation{filter: true}.probe())}
	i.nobody = !i.user && allowed(isolation{nobody: true}.probe())
	if root, err := mountEmptyTmpfs(); allowed(err) && allowed(isolation{root: root}.probe()) && failure == nil {
		i.root = root
	} else {
		root.Close()
	}
	probed.isolation, probed.done = i, failure == nil
	return i, failure
}

var probed struct {
	sync.Mutex
	isolation
	done bool
}

// MissingProtections returns the parts of the isolation that this process cannot enforce, as short phrases.
func MissingProtections() (missing []string) {
	i, err := probeIsolation()
	for phrase, enforced := range map[string]bool{ownUser: i.user, emptyRoot: i.root != nil, ownPIDs: i.pids, noAccess: i.filter} {
		if !enforced && err == nil { // if the probe fails, no program starts, so none runs unprotected
			missing = append(missing, phrase)
		}
	}
	slices.Sort(missing)
	return missing
}

// mountEmptyTmpfs returns an empty read-only file system that is not attached to any mount table.
func mountEmptyTmpfs() (*os.File, error) {
	config, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(config)
	if err := unix.FsconfigCreate(config); err != nil {
		return nil, err
	}
	fd, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "empty root"), nil
}

// probe starts a process that enters the isolation and exits, to check that the kernel allows it.
func (i isolation) probe() error {
	var s spawn.Script
	i.addConfinementSyscalls(&s)
	i.addSeccompFilter(&s, 0)
	s.Add("exit", unix.SYS_EXIT_GROUP, 0)
	process, err := i.spawn(&s)
	if err == nil {
		_, err = process.Wait()
	}
	return err
}

func (i isolation) spawn(s *spawn.Script) (*os.Process, error) {
	pid, pidfd, err := s.Start(spawn.Attr{NewPID: i.pids})
	if err != nil {
		return nil, err
	}
	unix.Close(pidfd)
	return os.FindProcess(pid)
}

// addConfinementSyscalls adds the system calls that change the root directory and the user, and then drop all privileges.
func (i isolation) addConfinementSyscalls(s *spawn.Script) {
	if i.root != nil {
		s.Add("enter the empty root", unix.SYS_FCHDIR, i.root.Fd())
		s.Add("change the root", unix.SYS_CHROOT, ".")
	}
	if i.user || i.nobody {
		uid := firstUID + unix.Gettid()%uids // concurrent runs get different uids, because the thread limit counts per user
		if i.nobody {
			uid = nobody
		}
		s.Add("leave all groups", unix.SYS_SETGROUPS, 0, 0)
		s.Add("change the group", unix.SYS_SETRESGID, uid, uid, uid)
		s.Add("change the user", unix.SYS_SETRESUID, uid, uid, uid)
	}
	s.Add("drop all capabilities", unix.SYS_CAPSET, &unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, new([2]unix.CapUserData))
	s.Add("forbid new privileges", unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1)
}

// addSeccompFilter adds the system call that loads the seccomp filter. After it, only an exec that passes execKey succeeds.
func (i isolation) addSeccompFilter(s *spawn.Script, execKey uint64) {
	if i.filter {
		code := seccompFilter(execKey)
		s.Add("filter system calls", unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, &unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]})
	}
}

// start starts the program in the sandbox. It changes attributes of the calling thread, which must outlive the program
// and then end.
func (e *executable) start(streams [3]*os.File, limits Limits) (*os.Process, error) {
	i, err := probeIsolation()
	if err != nil {
		return nil, err
	}
	if _, err := program.ConfineThread(program.Confinement{Plain: true}); err != nil { // so that the program starts at normal priority
		return nil, err
	}

	var s spawn.Script
	s.Add("start a session", unix.SYS_SETSID)
	for to, from := range streams {
		s.Add("connect a standard stream", unix.SYS_DUP3, from.Fd(), to, 0)
	}
	i.addConfinementSyscalls(&s)
	s.Add("tie the process to its parent", unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, unix.SIGKILL) // set after the change of user, which would clear it

	fd, key := e.file.Fd(), rand.Uint64()
	s.Add("close the agent's files", unix.SYS_CLOSE_RANGE, 3, fd-1, 0).Tolerate(unix.EINVAL) // the range may be empty
	s.Add("close the agent's files", unix.SYS_CLOSE_RANGE, fd+1, math.MaxInt32, 0)
	for resource, n := range i.rlimits(limits) { // refused only if the limit is lower already
		s.Add("set a limit", unix.SYS_PRLIMIT64, 0, resource, &unix.Rlimit{Cur: n, Max: n}, 0).Tolerate(unix.EPERM)
	}

	i.addSeccompFilter(&s, key)
	s.Add("execute", unix.SYS_EXECVEAT, fd, "", s.ToCStrings("execute", []string{processName}),
		s.ToCStrings("execute", limits.environment()), unix.AT_EMPTY_PATH, key)
	process, err := i.spawn(&s)
	if err == nil {
		program.ResetOOMScore(process.Pid)
	}
	return process, err
}

func (i isolation) rlimits(limits Limits) map[int]uint64 {
	threads := uint64(maxThreads)
	if host := new(unix.Sysinfo_t); !i.user && unix.Sysinfo(host) == nil {
		threads += uint64(host.Procs) // the limit includes the user's other threads; the host's total is an upper bound
	}
	return map[int]uint64{
		unix.RLIMIT_DATA:   uint64(limits.Memory) + dataSlack,
		unix.RLIMIT_AS:     uint64(limits.Memory) + addressSlack,
		unix.RLIMIT_STACK:  maxStack,
		unix.RLIMIT_NPROC:  threads,
		unix.RLIMIT_NOFILE: maxFiles,
		unix.RLIMIT_CORE:   1, // unlike 0, a limit of 1 also stops core dumps that core_pattern pipes to a program
		// The CPU limit is a fallback, in case this process is stopped and cannot kill the program at its time limit.
		unix.RLIMIT_CPU: uint64(limits.Time/time.Second+2) * uint64(runtime.NumCPU()),
	}
}
