//go:build amd64 || arm64

package sandbox

import (
	"slices"

	"golang.org/x/sys/unix"
)

// harmless are the calls that a program may make with any arguments. None takes a path, makes a
// socket or changes another process.
var harmless = []uint32{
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
	allow   = unix.SECCOMP_RET_ALLOW
	kill    = unix.SECCOMP_RET_KILL_PROCESS // by SIGSYS
	refuse  = unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)
	unknown = unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS) // a C library then tries an older call
)

// condition holds if the masked word at an offset of struct seccomp_data has a value.
type condition struct{ offset, mask, value uint32 }

// filter returns the seccomp program. The first rule that matches a call decides.
func filter(key uint64) (code []unix.SockFilter) {
	const all, number, arch, args = 1<<32 - 1, 0, 4, 16
	rule := func(verdict uint32, calls []uint32, conditions ...condition) {
		for _, call := range calls {
			checks := append([]condition{{arch, all, auditArch}, {number, all, call}}, conditions...)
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
	rule(allow, slices.Concat(harmless, archHarmless))
	rule(allow, []uint32{unix.SYS_CLONE}, condition{args, thread, thread})
	rule(allow, []uint32{unix.SYS_MMAP}, condition{args + 3*8, unix.MAP_SHARED | unix.MAP_GROWSDOWN | unix.MAP_HUGETLB, 0}) // RLIMIT_DATA counts none of these
	rule(allow, []uint32{unix.SYS_FCNTL}, condition{args + 1*8, all &^ 3, 0})                                               // F_DUPFD to F_GETFL
	rule(allow, []uint32{unix.SYS_EXECVEAT}, condition{args + 5*8, all, uint32(key)}, condition{args + 5*8 + 4, all, uint32(key >> 32)})
	rule(kill, append([]uint32{unix.SYS_CLONE, unix.SYS_EXECVE, unix.SYS_EXECVEAT}, archForks...))
	rule(refuse, []uint32{unix.SYS_OPENAT, unix.SYS_SOCKET, unix.SYS_MMAP})
	return append(code, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unknown})
}
