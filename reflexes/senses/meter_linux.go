package senses

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes/senses/procfs"
)

// Meter measures copies on request. It keeps no file open and does nothing between two
// requests. The zero value is ready, and may be used from any goroutine.
type Meter struct {
	mu     sync.Mutex
	finder *groupFinder         // nil: the kernel has no groups, or nothing was requested yet
	known  map[Instance]metered // the copies of the last request
}

// metered is the state of one Instance between two requests.
type metered struct {
	dirs    groupDirs
	settled bool // dirs was found long after the start, and is not looked up again
	cpu     cpuCounter
}

// cpuCounter turns sums of CPU time into a counter. A sum over processes falls when one of
// them ends and its parent is outside of the copy.
type cpuCounter struct{ last, total time.Duration }

func (c cpuCounter) next(sum time.Duration) cpuCounter {
	return cpuCounter{last: sum, total: c.total + max(sum-c.last, 0)}
}

// Read measures the copies that run, in the order of list. The list must hold all copies of
// the host, so that a group that several of them share is recognized.
func (m *Meter) Read(list []Instance) []Reading {
	list = slices.DeleteFunc(slices.Clone(list), func(c Instance) bool { return c.PID <= 0 })
	m.mu.Lock()
	defer m.mu.Unlock()
	dirs := m.follow(list)
	table := sync.OnceValue(readProcessTable)
	out := make([]Reading, 0, len(list))
	for i, c := range list {
		if r, ok := measureCopy(c, *dirs[i], table); ok {
			k := m.known[c]
			k.cpu = k.cpu.next(r.CPU)
			m.known[c], r.CPU = k, k.cpu.total
			out = append(out, r)
		}
	}
	return out
}

// follow makes list the known copies, and returns the groups that each has for itself.
func (m *Meter) follow(list []Instance) []*groupDirs {
	if m.finder == nil {
		m.finder, _ = newGroupFinder("/proc")
	}
	known, dirs := make(map[Instance]metered, len(list)), make([]*groupDirs, len(list))
	for i, c := range list {
		k := m.known[c]
		if !k.settled && m.finder != nil {
			var err error
			k.dirs, err = m.finder.find(c.PID)
			k.settled = err == nil && time.Since(c.Since) > lookAgain
		}
		known[c], dirs[i] = k, &k.dirs
	}
	m.known = known
	unshared(dirs)
	return dirs
}

// measureCopy takes each figure from the copy's own group, or else from its processes. It
// reports false if the copy has ended.
func measureCopy(c Instance, d groupDirs, table func() processTable) (r Reading, ok bool) {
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
		}
		r.Memory = resident(members)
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
	text, _ := procfs.ReadFile(dir + "/cgroup.procs") // a group that is gone has no members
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
