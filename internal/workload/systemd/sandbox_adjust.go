//go:build linux

package systemd

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The functions of this file change a shallow copy of an app's block, so they never write to its lists.

// libraryDirs hold the loader and the libraries of a shell.
var libraryDirs = []string{"-/lib", "-/lib64", "-/usr/lib", "-/usr/lib64"}

// admitOwnPrograms makes the exceptions without which the driver could not start a unit.
func admitOwnPrograms(block *intent.Sandbox, spec workload.Spec, programs []string) {
	if block.DevicePolicy == "strict" { // standard input
		block.DeviceAllow = append(slices.Clip(block.DeviceAllow), "/dev/null rw")
	}
	if len(block.NoExecPaths) == 0 {
		return
	}
	if len(programs) > 0 {
		block.ExecPaths = slices.Concat(block.ExecPaths, programs, libraryDirs)
	}
	if spec.Package != "" { // an app cannot know this path
		block.ExecPaths = append(slices.Clip(block.ExecPaths), spec.Package)
	}
}

// The keeper of a singleton shares the copy's filter and its limit of tasks. keeperCalls are the system calls of a Go program that
// starts and watches a child, and keeperUserCalls are those with which it changes users.
const (
	keeperCalls = `accept4 brk chdir clock_gettime clone close dup3 epoll_create1 epoll_ctl epoll_pwait eventfd2 execve exit exit_group fcntl fstat futex
		getdents64 geteuid getegid getpid getppid getsid getsockname getsockopt gettid getpeername kill lseek madvise mmap munmap nanosleep newfstatat openat
		pidfd_open pidfd_send_signal pipe2 prctl pread64 prlimit64 read readlinkat rt_sigaction rt_sigprocmask rt_sigreturn sched_getaffinity
		sched_getattr sched_setattr sched_yield setpriority setsid setsockopt sigaltstack tgkill timer_create timer_settime timerfd_create
		timerfd_settime umask uname unshare wait4 waitid write`
	keeperUserCalls = "capget capset setgid setresuid setuid"
	keeperTasks     = 16
)

// admitKeeper makes the exceptions that the keeper of a singleton needs.
func admitKeeper(block *intent.Sandbox, spec workload.Spec) {
	if len(block.SystemCallFilter) > 0 {
		calls := strings.Join(strings.Fields(keeperCalls), " ")
		if spec.User != "root" && spec.User != "0" {
			calls += " " + keeperUserCalls
		}
		block.SystemCallFilter = append(slices.Clip(block.SystemCallFilter), calls)
	}
	if block.TasksMax > 0 {
		block.TasksMax += keeperTasks
	}
}

// keepExistingLimits changes the settings by which systemd would give a copy more than it has without the block.
func keepExistingLimits(block *intent.Sandbox, spec workload.Spec, defaultTasksMax uint64, noExecMounts []string) {
	if uint64(block.TasksMax) > defaultTasksMax {
		block.TasksMax = 0
	}
	if spec.User == "" {
		block.ProtectSystem, block.ReadWritePaths = "", nil // DynamicUser= implies "strict"
	}

	// ExecPaths= would also lift the option noexec from the host's mounts.
	block.ExecPaths = slices.DeleteFunc(slices.Clone(block.ExecPaths), func(value string) bool { return isOnNoExecMount(hardening.Path(value)) })
	for _, mount := range noExecMounts {
		if slices.ContainsFunc(block.ExecPaths, func(value string) bool { return pathtree.Within(mount, hardening.Path(value)) }) {
			block.NoExecPaths = append(slices.Clip(block.NoExecPaths), "-"+mount)
		}
	}

	// systemd leaves a path writable if it has a setting of its own, even below a read-only directory.
	for _, value := range slices.Concat(block.ExecPaths, block.NoExecPaths) {
		if isReadOnlyWithoutSandbox(hardening.Path(value), spec) {
			block.ReadOnlyPaths = append(slices.Clip(block.ReadOnlyPaths), value)
		}
	}
}

// isReadOnlyWithoutSandbox reports whether a path must stay read-only. For a private user that includes the paths below its
// writable directories, where the copy could put a link to any other path.
func isReadOnlyWithoutSandbox(path string, spec workload.Spec) bool {
	if spec.User != "" {
		return slices.ContainsFunc(spec.Binds, func(b workload.Bind) bool { return b.ReadOnly && b.Covers(path) })
	}
	return !slices.Contains([]string{"/tmp", "/var/tmp", "/dev", "/dev/shm", spec.Settings.RuntimePath()}, path) &&
		!slices.ContainsFunc(spec.Volumes, func(v workload.Volume) bool { return v.Path == path }) &&
		!slices.ContainsFunc(spec.Binds, func(b workload.Bind) bool { return b.Path == path })
}
