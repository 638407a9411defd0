//go:build linux

package systemd

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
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
	block.ExecPaths = slices.DeleteFunc(slices.Clone(block.ExecPaths), func(value string) bool { return isOnNoExecMount(hardening.Path(value), spec) })
	for _, mount := range noExecMounts {
		if slices.ContainsFunc(block.ExecPaths, func(value string) bool { return pathtree.Within(mount, hardening.Path(value)) }) {
			block.NoExecPaths = append(slices.Clip(block.NoExecPaths), "-"+mount)
		}
	}
}

// readOnlyBindProps keeps the paths of ExecPaths= and NoExecPaths= read-only, which systemd leaves writable even under
// ProtectSystem=strict. It skips the paths that a named user has declared: they behave as in a unit file. ReadOnlyPaths= cannot
// do this, because systemd drops such a path below a read-only directory, together with its other settings.
func readOnlyBindProps(block *intent.Sandbox, spec workload.Spec) (props []property) {
	ownDirs := []string{"/tmp", "/var/tmp", "/dev", "/proc", "/sys", cmp.Or(spec.Settings.RuntimePath(), "/tmp")}
	for _, v := range spec.Volumes {
		ownDirs = append(ownDirs, v.Path)
	}
	for _, b := range spec.Binds {
		ownDirs = append(ownDirs, b.Path)
	}

	declared := slices.Concat(spec.Sandbox.ExecPaths, spec.Sandbox.NoExecPaths)
	for _, value := range slices.Concat(block.ExecPaths, block.NoExecPaths) {
		path := hardening.Path(value)
		switch {
		case path == "/", strings.ContainsAny(path, program.UnitSyntax):
		case spec.User != "" && (slices.Contains(declared, value) || block.ProtectSystem == "" && len(block.ReadOnlyPaths) == 0):
		case slices.ContainsFunc(ownDirs, func(dir string) bool { return pathtree.Within(path, dir) }):
		default:
			props = append(props, prop("BindReadOnlyPaths", []bindPath{{Source: path, Path: path, Optional: path != value, Flags: unix.MS_REC}}))
		}
	}
	return props
}
