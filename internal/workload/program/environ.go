//go:build linux

package program

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// maxEnviron bounds how much of a process's environment is read.
const maxEnviron = 1 << 20

// Time limits for retrying to read a process's environment. ExecTime applies if the process is in an exec, which can take a
// while on a starved machine. hiddenTime applies if access is denied, which means either an exec or a process that hides its
// environment permanently.
const (
	ExecTime   = 2 * time.Second
	hiddenTime = 4 * time.Millisecond
)

// ReadEnviron returns a process's environment, with a zero byte after each variable. It
// retries, because the environment is empty or unreadable during an exec.
func ReadEnviron(pid int) (env []byte, err error) {
	begun := time.Now()
	for try := 0; ; try++ {
		env, err = readEnvironOnce(pid)
		retryFor := time.Duration(0)
		switch {
		case err == nil && len(env) == 0 && IsExecInProgress(pid):
			retryFor = ExecTime
		case errors.Is(err, fs.ErrPermission) && CanReadEnviron(pid) && hasExeLink(pid):
			retryFor = hiddenTime
		}
		if time.Since(begun) >= retryFor {
			return env, err
		}
		<-time.After(doubling.Nth(try, time.Millisecond, 20*time.Millisecond))
	}
}

// IsExecInProgress is for a process whose environment was just read as empty. It reports whether an exec in progress was the cause,
// so that a retry makes sense. It is false for zombies, exiting processes, kernel threads and truly empty environments. One
// sign of an unfinished exec is a code address of 0 in /proc/PID/stat.
func IsExecInProgress(pid int) bool {
	if !hasExeLink(pid) {
		return false
	}
	st, err := ReadStat(pid)
	return err == nil && (st.EnvEnd == 0 || st.EnvStart < st.EnvEnd || st.CodeStart == 0)
}

func hasExeLink(pid int) bool {
	_, err := os.Readlink("/proc/" + strconv.Itoa(pid) + "/exe")
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// CanReadEnviron reports whether the agent has the right to read a process's environment: it is root, or runs as the same user.
// The process may still hide its environment.
func CanReadEnviron(pid int) bool {
	me := os.Geteuid()
	uid, err := Owner(pid)
	return me == 0 || err == nil && int(uid) == me
}

// Owner returns the user a process runs as.
func Owner(pid int) (uint32, error) {
	var st unix.Stat_t
	err := unix.Stat("/proc/"+strconv.Itoa(pid), &st)
	return st.Uid, err
}

// readEnvironOnce returns a process's environment from a single read, because an exec between two reads would cut it short.
func readEnvironOnce(pid int) ([]byte, error) {
	for size := 4 << 10; ; size *= 4 {
		env, err := readOnce("/proc/"+strconv.Itoa(pid)+"/environ", size)
		if err != nil || len(env) < size || size >= maxEnviron {
			return env, err
		}
	}
}

func readOnce(path string, size int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	buf := make([]byte, size)
	n, err := f.Read(buf)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return buf[:n], err
}
