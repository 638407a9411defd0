package hook

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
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

// makeCgroup makes a cgroup below that of this process. It returns nil if that is impossible.
func makeCgroup(name string) *cgroup {
	own := ownCgroupDir()
	if own == "" {
		return nil
	}
	g := &cgroup{dir: filepath.Join(own, fmt.Sprintf("%s%s-%d-%d", cgroupPrefix, name, os.Getpid(), cgroupCounter.Add(1)))}
	if os.Mkdir(g.dir, 0o755) != nil {
		return nil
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
		_ = os.WriteFile(filepath.Join(c.dir, "cgroup.kill"), []byte("1"), 0)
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
