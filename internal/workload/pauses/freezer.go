//go:build linux

package pauses

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// pausedCgroupName is the name of a temporary child cgroup in which a singleton copy is frozen. The copy's own cgroup cannot be
// frozen, because it also holds the process that enforces the copy's lease. The package reflexes/senses depends on this
// name.
const pausedCgroupName = "paused"

// moveRounds limits the rounds of moving processes out of the subgroup, for a copy that keeps forking.
const moveRounds = 100

// freezer pauses processes with the cgroup v2 freezer. A cgroup that no longer exists counts as paused, because all its
// processes have exited.
type freezer struct {
	ProcessSet
	frozen bool // this freezer has frozen the cgroup; false if an operator had already done so
}

// dir returns the directory of the cgroup to freeze.
func (f *freezer) dir() string {
	if f.Keeper.Pid != 0 {
		return filepath.Join(f.Group, pausedCgroupName)
	}
	return f.Group
}

func (f *freezer) prepare() error {
	if f.Keeper.Pid == 0 {
		return nil
	}
	entries, _ := os.ReadDir(f.Group)
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.IsDir() && e.Name() != pausedCgroupName }) {
		return fmt.Errorf("separate the copy from its keeper: the copy has made control groups of its own in %s", f.Group)
	}
	if err := os.Mkdir(f.dir(), 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("separate the copy from its keeper: %w", err)
	}
	return moveToCgroup(f.pidsOutsideSubgroup(), f.dir())
}

// pidsOutsideSubgroup returns the copy's processes that have yet to be moved into the child cgroup that gets frozen. It
// excludes the lease keeper process, which must keep running.
func (f *freezer) pidsOutsideSubgroup() []int {
	if f.Keeper.Pid == 0 {
		return nil
	}
	return slices.DeleteFunc(cgroupMembers(f.Group), func(pid int) bool { return pid == f.Keeper.Pid })
}

func (f *freezer) tryPause() (bool, error) {
	if !Frozen(f.dir()) {
		if err := writeCgroupFile(f.dir(), "cgroup.freeze", "1"); isCgroupGone(err) {
			return true, nil
		} else if err != nil {
			return false, fmt.Errorf("freeze its control group: %w", err)
		}
		f.frozen = true
	}
	if forked := f.pidsOutsideSubgroup(); len(forked) > 0 {
		return false, moveToCgroup(forked, f.dir())
	}
	return cgroupHasEvent(f.dir(), "frozen 1") || !cgroupHasEvent(f.dir(), "populated 1"), nil
}

// pids returns the frozen processes, including those in child cgroups that the copy has made.
func (f *freezer) pids() (pids []int, err error) {
	err = filepath.WalkDir(f.dir(), func(dir string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			pids = append(pids, cgroupMembers(dir)...)
		}
		return err
	})
	return pids, err
}

// stillPaused reports whether the processes are still frozen. It reads cgroup.freeze, and not the frozen flag in cgroup.events. The
// kernel briefly clears that flag while a killed process exits.
func (f *freezer) stillPaused() bool {
	return len(f.pidsOutsideSubgroup()) == 0 && (Frozen(f.dir()) || !cgroupHasEvent(f.dir(), "populated 1"))
}

func (f *freezer) resume() {
	if f.frozen {
		_ = writeCgroupFile(f.dir(), "cgroup.freeze", "0") // fails only if the group is gone
	}
}

// cleanUp moves the processes from the subgroup back to their own cgroup, because programs look for their limits there.
func (f *freezer) cleanUp() {
	if f.Keeper.Pid == 0 {
		return
	}
	moved := false
	for range moveRounds {
		if err := syscall.Rmdir(f.dir()); !errors.Is(err, syscall.EBUSY) {
			break
		}
		moved = true
		_ = moveToCgroup(cgroupMembers(f.dir()), f.Group) // a process that stays in the subgroup still runs
	}

	// If the copy's supervising process has died, systemd kills the copy, one cgroup at a time. It can miss a process that
	// the loop above was moving to the parent cgroup at that moment. Kill any such survivors.
	if moved && !f.Keeper.isRunning() {
		for _, pid := range f.pidsOutsideSubgroup() {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// Frozen reports whether a cgroup v2 is set to be frozen.
func Frozen(group string) bool {
	b, _ := os.ReadFile(filepath.Join(group, "cgroup.freeze"))
	return strings.HasPrefix(string(b), "1")
}

func cgroupHasEvent(group, event string) bool {
	b, _ := os.ReadFile(filepath.Join(group, "cgroup.events"))
	return strings.Contains(string(b), event)
}

func cgroupMembers(group string) []int { return (&program.Cgroup{Path: group}).Members() }

func moveToCgroup(pids []int, group string) error {
	for _, pid := range pids {
		if err := writeCgroupFile(group, "cgroup.procs", strconv.Itoa(pid)); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("move process %d: %w", pid, err)
		}
	}
	return nil
}

func writeCgroupFile(group, file, value string) error {
	f, err := os.OpenFile(filepath.Join(group, file), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// isCgroupGone reports whether err means that a group has been removed.
func isCgroupGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV)
}
