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

	"github.com/ganglion-mesh/ganglion/internal/procfs"

	"golang.org/x/sys/unix"
)

// prefix begins the names of all groups of commands.
const prefix = "ganglion-hook-"

// group is the control group of version 2 that one run of a command has for
// itself; another run gets another group, as kernels (6.14 and later) kill a process that
// begins in a group that was killed before. All its methods may be called on
// nil, which is none.
type group struct {
	dir string
	fd  *os.File
}

// runs numbers the groups of this process.
var runs atomic.Uint64

// makeGroup makes a group below our own; it returns nil if that is impossible.
func makeGroup(name string) *group {
	own := ownGroup()
	if own == "" {
		return nil
	}
	g := &group{dir: filepath.Join(own, fmt.Sprintf("%s%s-%d-%d", prefix, name, os.Getpid(), runs.Add(1)))}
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

// ownGroup is the directory of our own group of version 2; empty: there is none.
func ownGroup() (dir string) {
	hierarchies, own := procfs.Own()
	if i := slices.IndexFunc(hierarchies, procfs.Hierarchy.V2); i >= 0 {
		dir, _ = hierarchies[i].Dir(cmp.Or(own.V2(), "/"))
	}
	return dir
}

// take makes a new process start in the group.
func (g *group) take(attr *syscall.SysProcAttr) {
	if g != nil {
		attr.UseCgroupFD, attr.CgroupFD = true, int(g.fd.Fd())
	}
}

// kill ends all that is in the group.
func (g *group) kill() {
	if g != nil {
		_ = os.WriteFile(filepath.Join(g.dir, "cgroup.kill"), []byte("1"), 0)
	}
}

// Killed processes take a moment to leave their group.
const (
	groupEmpties = time.Second
	groupLooks   = 5 * time.Millisecond
)

// remove kills the group's processes and removes it. One that cannot be removed
// stays behind, empty.
func (g *group) remove() {
	if g == nil {
		return
	}
	g.kill()
	if g.fd != nil {
		g.fd.Close()
	}
	tick := time.NewTicker(groupLooks)
	defer tick.Stop()
	for range groupEmpties / groupLooks {
		if err := unix.Rmdir(g.dir); !errors.Is(err, unix.EBUSY) {
			return
		}
		<-tick.C
	}
}

// Sweep kills the orphans of commands of that name that an earlier process did not
// clean up. Nobody else may run commands of that name.
func Sweep(name string) {
	left, _ := filepath.Glob(filepath.Join(ownGroup(), prefix+name+"-*")) // the pattern is good
	for _, dir := range left {
		(&group{dir: dir}).remove()
	}
}
