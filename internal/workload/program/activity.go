//go:build linux

package program

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ReadActivity returns the activity of an instance. Its processes are those in and below the cgroup directory. If the
// instance is not there, they are its descendants and the members of its session.
//
// isLauncher, which may be nil, recognises the command line of a process that has yet to execute the copy's command.
func ReadActivity(inst workload.Instance, cgroupDir string, isLauncher func(cmdline []byte) bool) (workload.Activity, error) {
	// Read the state first: a process that has executed a program has that program's command line afterwards.
	first, err := ReadStat(inst.Pid)
	if err != nil {
		return workload.Activity{}, fmt.Errorf("read the activity of %s: %w", inst.Spec.ID, err)
	}
	cmdline, err := os.ReadFile("/proc/" + strconv.Itoa(inst.Pid) + "/cmdline")
	if err != nil {
		return workload.Activity{}, fmt.Errorf("read the activity of %s: %w", inst.Spec.ID, err)
	}

	// The command line is empty in the middle of an exec, and after the exit.
	a := workload.Activity{Before: first.BeforeExec || len(cmdline) == 0 || isLauncher != nil && isLauncher(cmdline) ||
		bytes.Contains(cmdline, []byte(`exec "$@"`+"\x00"+workload.BeforeName+"\x00"))}

	pids := pidsBelow(cgroupDir)
	if !slices.Contains(pids, inst.Pid) {
		pids = familyOf(inst.Pid)
	}
	for _, pid := range pids {
		if st, err := ReadStat(pid); err == nil {
			a.CPU, a.IO = a.CPU+st.CPU, a.IO+readIOBytes(pid)
		}
	}
	return a, nil
}

// pidsBelow returns the processes of a cgroup and of the groups below it.
func pidsBelow(cgroupDir string) (pids []int) {
	_ = filepath.WalkDir(cgroupDir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			pids = append(pids, readPids(filepath.Join(path, "cgroup.procs"))...)
		}
		return nil
	})
	return pids
}

// familyOf returns a process, the members of its session, and all their descendants. It scans /proc.
func familyOf(first int) []int {
	all, _ := Pids()
	family, children := []int{first}, map[int][]int{}
	for _, pid := range all {
		switch st, err := ReadStat(pid); {
		case err != nil || pid == first:
		case st.Session == first:
			family = append(family, pid)
		default:
			children[st.Parent] = append(children[st.Parent], pid)
		}
	}
	for i := 0; i < len(family); i++ {
		family = append(family, children[family[i]]...)
	}
	return family
}

// readIOBytes returns how much a process and the children that it has waited for have read and written, or 0 if that is
// unknown. The counters of system calls miss mapped files, and those of the storage miss the cache, so it takes the larger.
func readIOBytes(pid int) int64 {
	b, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/io")
	var calls, storage int64
	for line := range strings.Lines(string(b)) {
		name, value, _ := strings.Cut(line, ":")
		switch n, _ := strconv.ParseInt(strings.TrimSpace(value), 10, 64); name {
		case "rchar", "wchar":
			calls += n
		case "read_bytes", "write_bytes":
			storage += n
		}
	}
	return max(calls, storage)
}
