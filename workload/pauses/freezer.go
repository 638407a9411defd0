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

	"github.com/ganglion-mesh/ganglion/workload/program"
)

// subgroup holds the processes of a copy during a pause, if their own group also has the keeper.
// Package senses knows the name too.
const subgroup = "paused"

// moveRounds bounds the moves out of the subgroup, for a copy that keeps forking.
const moveRounds = 100

// freezer is the brake for a cgroup v2. A group that is gone counts as stopped: its command has ended.
type freezer struct {
	Part
	frozen bool // by this freezer, and not by an operator before
}

// dir returns the group to freeze.
func (f *freezer) dir() string {
	if f.Keeper.Pid != 0 {
		return filepath.Join(f.Group, subgroup)
	}
	return f.Group
}

func (f *freezer) prepare() error {
	if f.Keeper.Pid == 0 {
		return nil
	}
	entries, _ := os.ReadDir(f.Group)
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.IsDir() && e.Name() != subgroup }) {
		return fmt.Errorf("separate the copy from its keeper: the copy has made control groups of its own in %s", f.Group)
	}
	if err := os.Mkdir(f.dir(), 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("separate the copy from its keeper: %w", err)
	}
	return move(f.outside(), f.dir())
}

// outside returns the processes of the copy that are still beside the keeper.
func (f *freezer) outside() []int {
	if f.Keeper.Pid == 0 {
		return nil
	}
	return slices.DeleteFunc(members(f.Group), func(pid int) bool { return pid == f.Keeper.Pid })
}

func (f *freezer) stop() (bool, error) {
	if !Frozen(f.dir()) {
		if err := write(f.dir(), "cgroup.freeze", "1"); gone(err) {
			return true, nil
		} else if err != nil {
			return false, fmt.Errorf("freeze its control group: %w", err)
		}
		f.frozen = true
	}
	if forked := f.outside(); len(forked) > 0 {
		return false, move(forked, f.dir())
	}
	return hasEvent(f.dir(), "frozen 1") || !hasEvent(f.dir(), "populated 1"), nil
}

// pids includes the groups that the copy has made.
func (f *freezer) pids() (pids []int, err error) {
	err = filepath.WalkDir(f.dir(), func(dir string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			pids = append(pids, members(dir)...)
		}
		return err
	})
	return pids, err
}

// held does not ask for "frozen 1", which is 0 while a killed process exits.
func (f *freezer) held() bool {
	return len(f.outside()) == 0 && (Frozen(f.dir()) || !hasEvent(f.dir(), "populated 1"))
}

func (f *freezer) release() {
	if f.frozen {
		_ = write(f.dir(), "cgroup.freeze", "0") // fails only if the group is gone
	}
}

// cleanUp moves the processes back, because programs look for their limits in their own group.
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
		_ = move(members(f.dir()), f.Group) // a process that stays below runs all the same
	}
	// PID 1 kills the copy of a dead keeper group by group, and can miss a process that moves.
	if moved && !f.Keeper.runs() {
		for _, pid := range f.outside() {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// Frozen reports whether a cgroup v2 is set to be frozen.
func Frozen(group string) bool {
	b, _ := os.ReadFile(filepath.Join(group, "cgroup.freeze"))
	return strings.HasPrefix(string(b), "1")
}

func hasEvent(group, event string) bool {
	b, _ := os.ReadFile(filepath.Join(group, "cgroup.events"))
	return strings.Contains(string(b), event)
}

func members(group string) []int { return (&program.Cgroup{Path: group}).Members() }

func move(pids []int, group string) error {
	for _, pid := range pids {
		if err := write(group, "cgroup.procs", strconv.Itoa(pid)); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("move process %d: %w", pid, err)
		}
	}
	return nil
}

func write(group, file, value string) error {
	f, err := os.OpenFile(filepath.Join(group, file), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// gone reports whether err means that a group has been removed.
func gone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) }
