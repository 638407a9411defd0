//go:build linux

package program

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// Stat has fields of /proc/PID/stat.
type Stat struct {
	State          byte
	Parent         int
	Group, Session int
	Start          uint64 // start time of the process, in clock ticks since boot
	Exit           syscall.WaitStatus
	ExitKnown      bool
	// Exiting means that the process runs no code of its own, but may hold its
	// files, locks and ports until it is gone.
	Exiting bool
	// EnvStart and EnvEnd are the addresses of the process's environment. They are 0 in the middle of an exec, for a
	// process without memory, and if the reader may not see them.
	EnvStart, EnvEnd uint64
	// CodeStart is the address of the process's program code. It is 0 in the middle of an exec, until all of the memory
	// is in place.
	CodeStart uint64
	// Resident is its resident memory in bytes. It is 0 before the first exec, when the memory
	// may be the parent's.
	Resident int64
	// BeforeExec means that the process still runs the program of its parent.
	BeforeExec bool
	// CPU is the CPU time of the process and of the children that it has waited for.
	CPU time.Duration
}

const clockTick = 10 * time.Millisecond // as user space sees it on every Linux architecture

const flagExiting, flagBeforeExec = 4, 0x40 // PF_EXITING and PF_FORKNOEXEC of the kernel

// Running reports whether the process is alive. It is false for a zombie.
func (s Stat) Running() bool { return s.State != 'Z' && s.State != 'X' }

// ReadStat reads /proc/PID/stat.
func ReadStat(pid int) (Stat, error) {
	b, err := procfs.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return Stat{}, err
	}
	return parseStat(b)
}

// parseStat parses the content of /proc/PID/stat. The process name may contain any character, so the fields are counted
// from the last parenthesis.
func parseStat(b []byte) (Stat, error) {
	i := bytes.LastIndexByte(b, ')')
	if i < 0 {
		return Stat{}, errors.New("read stat: no name")
	}
	f := strings.Fields(string(b[i+1:]))
	if len(f) < 20 { // from field 3, state, to field 22, start time
		return Stat{}, fmt.Errorf("read stat: %d fields", len(f))
	}

	var s Stat
	var errs [4]error
	s.State = f[0][0]
	s.Parent, errs[0] = strconv.Atoi(f[1])
	s.Group, errs[1] = strconv.Atoi(f[2])
	s.Session, errs[2] = strconv.Atoi(f[3])
	s.Start, errs[3] = strconv.ParseUint(f[19], 10, 64)
	if flags, err := strconv.ParseUint(f[6], 10, 64); err == nil { // field 9 of proc(5): kernel flags
		s.Exiting, s.BeforeExec = flags&flagExiting != 0, flags&flagBeforeExec != 0
		if len(f) > 21 && !s.BeforeExec { // field 24 of proc(5): resident pages
			pages, _ := strconv.ParseInt(f[21], 10, 64)
			s.Resident = pages * int64(os.Getpagesize())
		}
	}

	for _, field := range f[11:15] { // fields 14 to 17 of proc(5): utime, stime, cutime and cstime
		ticks, _ := strconv.ParseInt(field, 10, 64)
		s.CPU += time.Duration(ticks) * clockTick
	}

	if len(f) > 48 { // fields 26, 50 and 51 of proc(5): startcode, env_start and env_end
		s.CodeStart, _ = strconv.ParseUint(f[23], 10, 64)
		s.EnvStart, _ = strconv.ParseUint(f[47], 10, 64)
		s.EnvEnd, _ = strconv.ParseUint(f[48], 10, 64)
	}
	if len(f) > 49 { // field 52 of proc(5): exit code; 0 if the reader may not see it
		if code, err := strconv.Atoi(f[49]); err == nil {
			s.Exit, s.ExitKnown = syscall.WaitStatus(code), true
		}
	}
	return s, errors.Join(errs[:]...)
}

// Pids lists all processes.
func Pids() ([]int, error) {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return nil, err
	}
	pids := make([]int, 0, len(names))
	for _, n := range names {
		if pid, err := strconv.Atoi(n); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// KillIfSameProcess kills the process pid if it has the given start time, so that a reused pid is never killed.
func KillIfSameProcess(pid int, startTime uint64) { SignalIfSameProcess(pid, startTime, unix.SIGKILL) }

// SignalIfSameProcess sends sig to the process pid, if that is still the process with the given start time.
func SignalIfSameProcess(pid int, startTime uint64, sig syscall.Signal) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	if st, err := ReadStat(pid); err == nil && st.Start == startTime {
		_ = unix.PidfdSendSignal(fd, sig, nil, 0)
	}
}
