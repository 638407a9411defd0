package senses

import (
	"iter"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes/senses/procfs"
)

// measure yields the usage of each copy that runs.
func measure(list []Copy) iter.Seq2[Copy, Reading] {
	return func(yield func(Copy, Reading) bool) {
		dirs := make([]groupDirs, len(list))
		if finder, err := newGroupFinder("/proc"); err == nil { // else the kernel has no groups
			dirs = finder.findAll(list)
		}
		table := sync.OnceValue(readProcessTable)
		for i, c := range list {
			if c.PID <= 0 {
				continue
			}
			if r, ok := measureCopy(c, dirs[i], table); ok && !yield(c, r) {
				return
			}
		}
	}
}

// measureCopy takes each figure from the copy's own group, or else from its processes. It
// reports false if the copy has ended.
func measureCopy(c Copy, d groupDirs, table func() processTable) (r Reading, ok bool) {
	u := usageFiles{fds: -1}
	u.openMemory(d)
	u.openCPU(d)
	defer u.close()
	r.ID = c.ID
	if u.memory == nil || u.cpu == nil {
		members := groupMembers(d.v2)
		if len(members) == 0 {
			members = table().family(c.PID)
		}
		if len(members) == 0 {
			return r, false
		}
		for _, p := range members {
			r.CPU += p.CPU + p.Reaped
			r.Memory += int64(p.Resident) * int64(os.Getpagesize())
		}
	}
	var err error
	if u.memory != nil {
		r.Memory, err = u.groupMemory()
	}
	if u.cpu != nil && err == nil {
		r.CPU, err = u.groupCPU()
	}
	return r, err == nil
}

// groupMembers returns the processes of a group.
func groupMembers(dir string) (members []procfs.Process) {
	if dir == "" {
		return nil
	}
	text, _ := os.ReadFile(dir + "/cgroup.procs") // a long list takes several reads
	for pid := range strings.FieldsSeq(string(text)) {
		if p, err := readProcess(pid); err == nil {
			members = append(members, p)
		}
	}
	return members
}

func readProcess(pid string) (procfs.Process, error) {
	f, err := procfs.Open("/proc/"+pid+"/stat", 512)
	if err != nil {
		return procfs.Process{}, err
	}
	defer f.Close()
	text, err := f.Read()
	if err != nil {
		return procfs.Process{}, err
	}
	return procfs.ParseProcess(text)
}

// processTable holds the processes of the host.
type processTable struct {
	byPID map[int]procfs.Process
	below map[int][]int // by pid: its children, and the members of the session that it leads
}

func readProcessTable() processTable {
	t := processTable{byPID: map[int]procfs.Process{}, below: map[int][]int{}}
	entries, _ := os.ReadDir("/proc") // a process that is not listed counts as ended
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if p, err := readProcess(e.Name()); err == nil {
			t.add(pid, p)
		}
	}
	return t
}

func (t processTable) add(pid int, p procfs.Process) {
	t.byPID[pid] = p
	t.below[p.Parent] = append(t.below[p.Parent], pid)
	t.below[p.Session] = append(t.below[p.Session], pid)
}

// family returns a running process, its descendants, and the members of the sessions that
// these lead. The sessions keep processes that have lost their parent.
func (t processTable) family(first int) (members []procfs.Process) {
	if p, ok := t.byPID[first]; !ok || !p.Running() {
		return nil
	}
	seen := map[int]bool{}
	for todo := []int{first}; len(todo) > 0; todo = todo[1:] {
		if pid := todo[0]; !seen[pid] {
			seen[pid] = true
			members = append(members, t.byPID[pid])
			todo = append(todo, t.below[pid]...)
		}
	}
	return members
}
