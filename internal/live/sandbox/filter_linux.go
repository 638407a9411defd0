//go:build amd64 || arm64

package sandbox

import (
	"slices"

	"golang.org/x/sys/unix"
)

// harmlessCalls are the system calls that a program may make with any arguments. None takes a path, makes a socket or
// changes another process.
var harmlessCalls = []uint32{
	unix.SYS_READ, unix.SYS_READV, unix.SYS_WRITE, unix.SYS_WRITEV, unix.SYS_CLOSE, unix.SYS_LSEEK, unix.SYS_FSTAT,
	unix.SYS_PIPE2, unix.SYS_EVENTFD2, unix.SYS_EPOLL_CREATE1, unix.SYS_EPOLL_CTL, unix.SYS_EPOLL_PWAIT, unix.SYS_PPOLL,
	unix.SYS_BRK, unix.SYS_MUNMAP, unix.SYS_MPROTECT, unix.SYS_MADVISE,
	unix.SYS_FUTEX, unix.SYS_SET_TID_ADDRESS, unix.SYS_SET_ROBUST_LIST, unix.SYS_SCHED_YIELD, unix.SYS_SCHED_GETAFFINITY,
	unix.SYS_RT_SIGACTION, unix.SYS_RT_SIGPROCMASK, unix.SYS_RT_SIGRETURN, unix.SYS_SIGALTSTACK, unix.SYS_RESTART_SYSCALL,
	unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_CLOCK_GETTIME, unix.SYS_CLOCK_GETRES, unix.SYS_GETTIMEOFDAY,
	unix.SYS_GETPID, unix.SYS_GETTID, unix.SYS_GETUID, unix.SYS_GETEUID, unix.SYS_GETGID, unix.SYS_GETEGID,
	unix.SYS_GETRANDOM, unix.SYS_UNAME, unix.SYS_EXIT, unix.SYS_EXIT_GROUP,
}

// Verdicts of the filter.
const (
	verdictAllow   = unix.SECCOMP_RET_ALLOW
	verdictKill    = unix.SECCOMP_RET_KILL_PROCESS // kills the process with SIGSYS
	verdictRefuse  = unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)
	verdictUnknown = unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS) // a C library then tries an older call
)

// seccompCondition is a test of the seccomp filter: the word at offset in struct seccomp_data, masked with mask, must equal value.
type seccompCondition struct{ offset, mask, value uint32 }

// seccompFilter returns the sandbox's seccomp program. The first rule that matches a system call decides. The filter
// allows execveat only if its sixth argument, which the kernel ignores, equals execKey; any other exec kills the process.
// So the one exec that starts the program passes, and the program, which does not know execKey, cannot execute another.
func seccompFilter(execKey uint64) (code []unix.SockFilter) {
	const all, number, arch, args = 1<<32 - 1, 0, 4, 16
	rule := func(verdict uint32, calls []uint32, conditions ...seccompCondition) {
		for _, call := range calls {
			checks := append([]seccompCondition{{arch, all, auditArch}, {number, all, call}}, conditions...)
			for i, c := range checks {
				code = append(code,
					unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: c.offset},
					unix.SockFilter{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: c.mask},
					unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: c.value, Jf: uint8(3*(len(checks)-1-i) + 1)})
			}
			code = append(code, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: verdict})
		}
	}

	const thread = unix.CLONE_THREAD | unix.CLONE_FILES
	rule(verdictAllow, slices.Concat(harmlessCalls, archHarmless))
	rule(verdictAllow, []uint32{unix.SYS_CLONE}, seccompCondition{args, thread, thread})
	// no shared, stack or huge-page mappings, which RLIMIT_DATA does not count
	rule(verdictAllow, []uint32{unix.SYS_MMAP}, seccompCondition{args + 3*8, unix.MAP_SHARED | unix.MAP_GROWSDOWN | unix.MAP_HUGETLB, 0})
	// only the fcntl commands 0 to 3: F_DUPFD, F_GETFD, F_SETFD and F_GETFL
	rule(verdictAllow, []uint32{unix.SYS_FCNTL}, seccompCondition{args + 1*8, all &^ 3, 0})
	rule(verdictAllow, []uint32{unix.SYS_EXECVEAT}, seccompCondition{args + 5*8, all, uint32(execKey)},
		seccompCondition{args + 5*8 + 4, all, uint32(execKey >> 32)})
	rule(verdictKill, append([]uint32{unix.SYS_CLONE, unix.SYS_EXECVE, unix.SYS_EXECVEAT}, archForks...))
	rule(verdictRefuse, []uint32{unix.SYS_OPENAT, unix.SYS_SOCKET, unix.SYS_MMAP})
	return append(code, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: verdictUnknown})
}
