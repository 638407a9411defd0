package hook

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"

	"golang.org/x/sys/unix"
)

// cgroupPrefix begins the names of all cgroups of hook commands.
const cgroupPrefix = "ganglion-hook-"

// cgroup is the cgroup v2 of one run of a command. Each run gets a new one, because kernels from 6.14 on kill a process
// that starts in a cgroup that was killed before. Its methods may be called on nil, which means no cgroup.
type cgroup struct {
	dir string
	fd  *os.File
}

// cgroupCounter numbers the cgroups that this process makes.
var cgroupCounter atomic.Uint64

// cgroupParent is the cgroup in which those of commands are made.
type cgroupParent struct {
	dir      string // empty if there is no cgroup v2
	maxTasks int    // limit of each command; 0 for none
}

// shareTasksOf limits each command to half of the tasks of a cgroup, so that one command cannot keep the others from
// starting processes. This process must be alone in that cgroup. Without a limit there, commands get none.
func shareTasksOf(dir string) cgroupParent {
	parent := cgroupParent{dir: dir}
	text, _ := os.ReadFile(filepath.Join(dir, "pids.max"))
	limit, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if dir == "" || err != nil {
		return parent
	}

	// A cgroup that passes a controller on must have no process itself.
	leaf := filepath.Join(dir, "helper")
	if os.Mkdir(leaf, 0o755) == nil && writeSetting(leaf, "cgroup.procs", "0") == nil && writeSetting(dir, "cgroup.subtree_control", "+pids") == nil {
		parent.maxTasks = limit / 2
	}
	return parent
}

func writeSetting(dir, file, value string) error {
	return os.WriteFile(filepath.Join(dir, file), []byte(value), 0o644)
}

// makeCgroup makes the cgroup of a command. It returns nil if that is impossible.
func (p cgroupParent) makeCgroup(name string) *cgroup {
	if p.dir == "" {
		return nil
	}
	g := &cgroup{dir: filepath.Join(p.dir, fmt.Sprintf("%s%s-%d-%d", cgroupPrefix, name, os.Getpid(), cgroupCounter.Add(1)))}
	if os.Mkdir(g.dir, 0o755) != nil {
		return nil
	}
	if p.maxTasks > 0 {
		_ = writeSetting(g.dir, "pids.max", strconv.Itoa(p.maxTasks)) // if this fails, the parent's limit remains
	}

	_, err := os.Stat(filepath.Join(g.dir, "cgroup.kill")) // since Linux 5.14
	if err == nil {
		g.fd, err = os.Open(g.dir)
	}
	if err != nil {
		g.remove()
		return nil
	}
	return g
}

// ownCgroupDir returns the directory of this process's cgroup v2, or "" if there is none.
func ownCgroupDir() (dir string) {
	hierarchies, own := procfs.ReadOwnCgroups()
	if i := slices.IndexFunc(hierarchies, procfs.Hierarchy.V2); i >= 0 {
		dir, _ = hierarchies[i].Dir(cmp.Or(own.V2(), "/"))
	}
	return dir
}

// addTo sets attr so that a new process starts in the cgroup.
func (c *cgroup) addTo(attr *syscall.SysProcAttr) {
	if c != nil {
		attr.UseCgroupFD, attr.CgroupFD = true, int(c.fd.Fd())
	}
}

// kill kills all processes in the cgroup.
func (c *cgroup) kill() {
	if c != nil {
		_ = writeSetting(c.dir, "cgroup.kill", "1")
	}
}

// Timeout and poll interval of the wait for killed processes to leave their cgroup.
const (
	cgroupEmptyTimeout = time.Second
	cgroupPollInterval = 5 * time.Millisecond
)

// remove kills the cgroup's processes and removes it. If it cannot be removed in time, it stays behind.
func (c *cgroup) remove() {
	if c == nil {
		return
	}
	c.kill()
	if c.fd != nil {
		c.fd.Close()
	}
	tick := time.NewTicker(cgroupPollInterval)
	defer tick.Stop()
	for range cgroupEmptyTimeout / cgroupPollInterval {
		if err := unix.Rmdir(c.dir); !errors.Is(err, unix.EBUSY) {
			return
		}
		<-tick.C
	}
}

// RemoveStaleCgroups cleans up after commands with the given Command.Name that an earlier process ran: it kills their remaining processes
// and removes their cgroups. No other process may be running commands of that name.
func RemoveStaleCgroups(commandName string) {
	left, _ := filepath.Glob(filepath.Join(ownCgroupDir(), cgroupPrefix+commandName+"-*")) // Glob fails only for a malformed pattern
	for _, dir := range left {
		(&cgroup{dir: dir}).remove()
	}
}
