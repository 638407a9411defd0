package senses

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// cgroupDirs holds the directories of the control groups that belong to one copy alone. A field is empty if the copy
// shares that group with others, or the group is not visible.
type cgroupDirs struct {
	v2                    string // directory in the cgroup v2 hierarchy, with or without controllers
	memory, cpuacct, pids string // directories in the cgroup v1 hierarchies of these controllers
}

// cgroupFinder finds the control groups of copies, on any mix of cgroup v1 and v2.
type cgroupFinder struct {
	proc        string
	hierarchies []procfs.Hierarchy
	self        procfs.CgroupPaths
}

func newCgroupFinder(proc string) (*cgroupFinder, error) {
	mounts, err := os.ReadFile(filepath.Join(proc, "self/mountinfo"))
	if err != nil {
		return nil, fmt.Errorf("find control groups: %w", err)
	}
	self, err := os.ReadFile(filepath.Join(proc, "self/cgroup"))
	if err != nil {
		return nil, fmt.Errorf("find control groups: %w", err)
	}
	return &cgroupFinder{proc: proc, hierarchies: procfs.ParseHierarchies(string(mounts)), self: procfs.ParseCgroupPaths(string(self))}, nil
}

// find returns the cgroups in which a process's resource usage can be measured. It leaves out any cgroup that also contains
// the agent.
func (f *cgroupFinder) find(pid int) (cgroupDirs, error) {
	b, err := procfs.ReadFile(filepath.Join(f.proc, strconv.Itoa(pid), "cgroup"))
	if err != nil {
		return cgroupDirs{}, err
	}

	g := procfs.ParseCgroupPaths(string(b))
	dir := func(controller string) string {
		path, agentPath := g.V1(controller), f.self.V1(controller)
		if controller == "" {
			path, agentPath = g.V2(), f.self.V2()
			// A paused copy is temporarily in a child cgroup named "paused". Measure its normal cgroup, which is the parent.
			if strings.HasSuffix(path, ".service/paused") {
				path = filepath.Dir(path)
			}
		}
		if path == "" || pathtree.Within(agentPath, path) {
			return ""
		}
		return f.groupDir(controller, path)
	}

	return cgroupDirs{v2: dir(""), memory: dir("memory"), cpuacct: dir("cpuacct"), pids: dir("pids")}, nil
}

// groupDir returns the directory of a cgroup in the v1 hierarchy of a controller, or in the v2 hierarchy if controller is "". It
// returns "" if that hierarchy is not visible.
func (f *cgroupFinder) groupDir(controller, path string) string {
	for _, h := range f.hierarchies {
		if controller == "" && h.V2() || controller != "" && slices.Contains(h.Controllers, controller) {
			if d, ok := h.Dir(path); ok {
				return d
			}
		}
	}
	return ""
}

// clearSharedCgroups blanks each cgroup directory that appears for more than one copy. That happens, for example, with the
// login session's group under an unprivileged agent.
func clearSharedCgroups(all []*cgroupDirs) {
	count := map[string]int{}
	for _, d := range all {
		own := d.list()
		for i, dir := range own {
			if !slices.ContainsFunc(own[:i], func(other *string) bool { return *other == *dir }) {
				count[*dir]++
			}
		}
	}

	for _, d := range all {
		for _, dir := range d.list() {
			if count[*dir] > 1 {
				*dir = ""
			}
		}
	}
}

func (d *cgroupDirs) list() []*string { return []*string{&d.v2, &d.memory, &d.cpuacct, &d.pids} }
