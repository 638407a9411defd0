//go:build linux

package program

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ResetOOMScore removes the OOM protection that a child has inherited from the agent.
func ResetOOMScore(pid int) {
	const file = "/oom_score_adj"
	if b, err := os.ReadFile("/proc/self" + file); err == nil && len(b) > 0 && b[0] == '-' {
		_ = os.WriteFile("/proc/"+strconv.Itoa(pid)+file, []byte("0"), 0)
	}
}

// OOMLog recognises exits that the OOM killer has caused. It reads the kernel's log, which names
// the victim before the victim can exit. The counter of a control group cannot serve: it does not
// name the victim, and systemd removes the group before it reports the exit.
//
// The methods may be called from any goroutine.
type OOMLog struct {
	mu  sync.Mutex
	fd  int    // descriptor of /dev/kmsg; -1 if the log cannot be read
	buf []byte // buffer for one log record
	// The OOM kill that is being parsed. The kernel logs the cgroup in one record, and the victim's pid in a later one.
	partialKill oomKill
	kills       []oomKill // OOM kills that are not yet matched with the exit of a copy
}

type oomKill struct {
	pid     int
	at      time.Duration // time since boot, by the kernel log's clock, which drifts from the monotonic one
	group   string        // the victim's cgroup; empty if the kernel has left it out, as after 10 kills in 5 s
	outside bool          // the host or a parent cgroup ran out of memory, not the victim's own cgroup
}

const (
	keptKills = 256
	// If the kernel logs an OOM kill without its cgroup, a copy that exits with code 137 within this time is assumed to be
	// the victim.
	recentKillWindow = 5 * time.Second
	recordBytes      = 8192                       // the most that one read of the log returns
	killedCode       = 128 + int(syscall.SIGKILL) // exit code of a shell or an init whose child was killed
)

// OpenOOMLog opens the kernel log, positioned at its end. It never fails. If the log is unreadable, as in a container, the
// returned OOMLog simply detects no OOM kills.
func OpenOOMLog() *OOMLog {
	const path = "/dev/kmsg"
	l := &OOMLog{fd: -1}
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil || st.Rdev != unix.Mkdev(1, 11) { // some containers link it to the console
		return l
	}
	if fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err == nil {
		_, _ = unix.Seek(fd, 0, unix.SEEK_END)
		l.fd = fd
	}
	return l
}

// Close closes the log.
func (l *OOMLog) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fd >= 0 {
		unix.Close(l.fd)
		l.fd = -1
	}
}

// Explain returns the exit status with its OOM field set if the kernel log shows that the OOM killer caused the exit. For a
// death by SIGKILL, the victim must be one of mainPids. For exit code 137, it may be any process in the copy's cgroup, whose
// path ends in cgroupSuffix. Other exits are returned unchanged, without reading the log.
func (l *OOMLog) Explain(e workload.Exit, cgroupSuffix string, memoryLimit int64, mainPids ...int) workload.Exit {
	byChild := e.OOM.Killed || e.Signal == 0 && e.Code == killedCode
	if e.Signal != syscall.SIGKILL && !byChild {
		return e
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.read()

	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // never fails
	l.kills = slices.DeleteFunc(l.kills, func(k oomKill) bool {
		first, member := slices.Contains(mainPids, k.pid), strings.HasSuffix(k.group, "/"+cgroupSuffix)
		likely := k.group == "" && time.Duration(now.Nano())-k.at < recentKillWindow
		if first || byChild && (member || likely) {
			if e.OOM = (workload.OOM{Killed: true}); !k.outside {
				e.OOM.Limit = memoryLimit
			}
		}
		return first || member
	})
	return e
}

// read reads the records since the last call.
func (l *OOMLog) read() {
	if l.buf == nil {
		l.buf = make([]byte, recordBytes)
	}
	for l.fd >= 0 {
		n, err := unix.Read(l.fd, l.buf)
		switch {
		case errors.Is(err, unix.EPIPE), errors.Is(err, unix.EINTR): // EPIPE: records were overwritten
		case n <= 0:
			return
		default:
			l.parseRecord(string(l.buf[:n]))
		}
	}
}

// parseRecord processes one record of the kernel's log, "priority,sequence,time,flags;text", and stores the OOM kill
// that it reports.
func (l *OOMLog) parseRecord(record string) {
	head, text, _ := strings.Cut(record, ";")
	if !strings.HasPrefix(text, "oom-kill:") && !strings.Contains(text, ": Killed process ") {
		return
	}
	var priority, sequence, usec int64
	// only kernel messages count; those of programs have a priority above 7
	if _, err := fmt.Sscanf(head, "%d,%d,%d", &priority, &sequence, &usec); err != nil || priority > 7 {
		return
	}

	if fields, ok := strings.CutPrefix(text, "oom-kill:"); ok {
		fields, _, _ = strings.Cut(fields, ",task=") // cut before the process's name, which could imitate other fields
		value := func(key string) string {
			_, v, _ := strings.Cut(fields, ","+key+"=")
			v, _, _ = strings.Cut(v, ",")
			return v
		}
		group := value("task_memcg")
		l.partialKill = oomKill{group: group, outside: group != "" && value("oom_memcg") != group}
		return
	}

	cause, victim, ok := strings.Cut(text, ": Killed process ")
	victim, _, _ = strings.Cut(victim, " ")
	pid, err := strconv.Atoi(victim)
	byGroup := cause == "Memory cgroup out of memory"
	if !ok || err != nil || !byGroup && !strings.HasPrefix(cause, "Out of memory") {
		return
	}
	k := oomKill{pid: pid, at: time.Duration(usec) * time.Microsecond, group: l.partialKill.group, outside: l.partialKill.outside || !byGroup}
	l.partialKill, l.kills = oomKill{}, append(l.kills[max(0, len(l.kills)+1-keptKills):], k)
}
