//go:build linux

package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/network/forward"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	driver "github.com/ganglion-mesh/ganglion/internal/workload/process"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// endTimeout is how long a process may take to end after a signal. It is long enough for a very busy machine.
const endTimeout = 2 * time.Minute

// ProcessesBelow returns the pids of the processes that keep their data below dir. It recognises copies and their children
// by the environment variable STATE_DIR, and agents and their helper processes (forwarders, collectors) by the data
// directory on the command line. It skips processes that it cannot inspect.
func ProcessesBelow(dir string) []int {
	return processesWhere(func(pid int) bool { return processBelongsToDir(pid, dir) })
}

func processesWhere(match func(pid int) bool) []int {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	var out []int
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err == nil && pid != os.Getpid() && match(pid) {
			out = append(out, pid)
		}
	}
	return out
}

func processBelongsToDir(pid int, dir string) bool {
	proc := "/proc/" + strconv.Itoa(pid)
	env, err := program.ReadEnviron(pid)
	if err == nil && bytes.Contains(append([]byte{0}, env...), []byte("\x00STATE_DIR="+dir+"/")) {
		return true
	}
	cmdline, err := os.ReadFile(proc + "/cmdline")
	if err != nil {
		return false
	}
	argv := strings.Split(string(cmdline), "\x00")
	if len(argv) > 2 && (argv[1] == forward.Command || argv[1] == output.Command) {
		return strings.HasPrefix(argv[2], dir+"/")
	}
	i := slices.Index(argv, "--data-dir")
	return len(argv) > 1 && argv[1] == "agent" && i > 0 && i+1 < len(argv) && strings.HasPrefix(argv[i+1], dir+"/")
}

// sessionIDsOfCopies reads the Unix session ids of a stopped agent's copies from its data directory. The cleanup normally
// recognises a copy by its environment, but programs such as nginx overwrite theirs. The session id finds those too.
func sessionIDsOfCopies(dataDir string) (sessions []int, err error) {
	if info, _ := os.Stat(dataDir); info == nil || !info.IsDir() { // the agent has not started
		return nil, nil
	}
	d, err := driver.New(driver.Config{Dir: dataDir, Host: "closed", NoCgroups: true})
	if err != nil {
		return nil, err
	}
	handles, err := d.Adopt(context.Background())
	for _, h := range handles {
		sessions = append(sessions, h.Instance().Pid) // a copy is a session leader, so its pid is the session id
	}
	return sessions, errors.Join(err, d.Close())
}

// isInSessions reports whether a process runs in one of the process sessions. Each copy has its own session.
func isInSessions(pid int, sessions []int) bool {
	if len(sessions) == 0 {
		return false
	}
	st, err := program.ReadStat(pid)
	return err == nil && st.Running() && slices.Contains(sessions, st.Session)
}

// killProcesses kills all processes that keep their data below dir or run in one of the given Unix sessions. It repeats
// until none is left. It then removes their cgroups, because no agent is left to do so.
func killProcesses(dir string, sessions ...int) error {
	groups := map[string]bool{}
	deadline := time.Now().Add(endTimeout)

	for {
		pids := processesWhere(func(pid int) bool { return processBelongsToDir(pid, dir) || isInSessions(pid, sessions) })
		for _, pid := range pids {
			if g := cgroupDirOfCopy(pid); g != "" {
				groups[g] = true
			}
			syscall.Kill(pid, syscall.SIGKILL) //nolint:errcheck // it may just have ended
		}
		if len(pids) == 0 {
			break
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("kill what is left of %s: processes %v do not end", dir, pids)
		}
		<-time.After(5 * time.Millisecond)
	}

	deadline = time.Now().Add(endTimeout)
	for g := range groups {
		for isCgroupBusy(os.Remove(g)) && time.Now().Before(deadline) {
			<-time.After(5 * time.Millisecond)
		}
		os.Remove(filepath.Dir(g)) //nolint:errcheck // others may still be in it
	}
	return nil
}

// isCgroupBusy reports whether a cgroup could not be removed because a process is still in it. On a loaded machine a
// killed process leaves its cgroup long after it has released everything else.
func isCgroupBusy(err error) bool { return errors.Is(err, syscall.EBUSY) }

// cgroupDirOfCopy returns the directory of the cgroup that a driver made for the copy with this pid, or "" if it made none.
func cgroupDirOfCopy(pid int) string {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(b)) {
		path, ok := strings.CutPrefix(strings.TrimSpace(line), "0::")
		if !ok || !strings.HasPrefix(filepath.Base(filepath.Dir(path)), "ganglion-") {
			continue
		}
		for _, mount := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
			if _, err := os.Stat(mount + path + "/cgroup.procs"); err == nil {
				return mount + path
			}
		}
	}
	return ""
}
