//go:build linux

package program

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Members returns the processes of the group. It may be called on nil.
func (c *Cgroup) Members() []int {
	if c == nil {
		return nil
	}
	return readPids(filepath.Join(c.Path, "cgroup.procs"))
}

// childPids returns the children of a process. A kernel without CONFIG_PROC_CHILDREN lists none.
func childPids(pid int) (pids []int) {
	lists, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/children")
	for _, list := range lists {
		pids = append(pids, readPids(list)...)
	}
	return pids
}

func readPids(path string) (pids []int) {
	b, _ := os.ReadFile(path)
	for field := range strings.FieldsSeq(string(b)) {
		if pid, err := strconv.Atoi(field); err == nil && pid > 0 { // a process of another PID namespace is listed as 0
			pids = append(pids, pid)
		}
	}
	return pids
}

// attachRounds limits the rounds of MoveToV1Cgroups, for a copy that keeps forking.
const attachRounds = 4

// MoveToV1Cgroups moves a process that has just started into v1 cgroups, given as their cgroup.procs files. Cgroup v1 cannot
// start a process in a cgroup, so MoveToV1Cgroups also moves the processes forked meanwhile: the members of cg or, if cg is
// nil, the descendants of pid.
func MoveToV1Cgroups(cgroupProcsFiles []string, pid int, cg *Cgroup) error {
	if len(cgroupProcsFiles) == 0 {
		return nil
	}
	moved := map[int]bool{}
	for round, found := 0, []int{pid}; round < attachRounds && len(found) > 0; round++ {
		var fresh []int
		for _, p := range found {
			for _, file := range cgroupProcsFiles {
				if err := os.WriteFile(file, []byte(strconv.Itoa(p)), 0); err != nil && !errors.Is(err, syscall.ESRCH) {
					return err
				}
			}
			moved[p] = true
			if cg == nil {
				fresh = append(fresh, childPids(p)...)
			}
		}
		found = slices.DeleteFunc(append(fresh, cg.Members()...), func(p int) bool { return moved[p] })
	}
	return nil
}
