package senses

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// Meter measures the CPU and memory use of copies on request. It keeps no file open and does nothing between requests.
// The zero value is ready to use, from any goroutine.
type Meter struct {
	mu     sync.Mutex
	finder *cgroupFinder               // nil before the first Read, or if the kernel has no control groups
	known  map[Instance]copyUsageState // state of the copies that were passed to the last Read
}

// copyUsageState is what is remembered about a running copy between two measurements of its CPU and memory use.
type copyUsageState struct {
	dirs      cgroupDirs
	dirsFinal bool // the cgroups were found long enough after the copy's start to need no new lookup
	cpu       cpuCounter
}

// cpuCounter turns sums of CPU time into a counter that never decreases. A sum over processes decreases when one of
// them ends and its parent is outside of the copy.
type cpuCounter struct{ last, total time.Duration }

func (c cpuCounter) next(sum time.Duration) cpuCounter {
	return cpuCounter{last: sum, total: c.total + max(sum-c.last, 0)}
}

// Read measures the running copies, in the order of list. The list must hold all copies of the host, so that Read can
// recognize a control group that several of them share.
func (m *Meter) Read(list []Instance) []Reading {
	list = slices.DeleteFunc(slices.Clone(list), func(c Instance) bool { return c.PID <= 0 })
	m.mu.Lock()
	defer m.mu.Unlock()
	dirs := m.trackCopies(list)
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

// trackCopies replaces the known copies with list, and returns the control groups that belong to each copy alone.
func (m *Meter) trackCopies(list []Instance) []*cgroupDirs {
	if m.finder == nil {
		m.finder, _ = newCgroupFinder("/proc")
	}
	known, dirs := make(map[Instance]copyUsageState, len(list)), make([]*cgroupDirs, len(list))
	for i, c := range list {
		k := m.known[c]
		if !k.dirsFinal && m.finder != nil {
			var err error
			k.dirs, err = m.finder.find(c.PID)
			k.dirsFinal = err == nil && time.Since(c.Since) > groupLookupInterval
		}
		known[c], dirs[i] = k, &k.dirs
	}
	m.known = known
	clearSharedCgroups(dirs)
	return dirs
}

// measureCopy reads a copy's CPU time and memory from its own control group, or else adds them up over its processes.
// It returns false if the copy has ended.
func measureCopy(c Instance, d cgroupDirs, table func() processTable) (r Reading, ok bool) {
	u := usageFiles{fds: -1}
	u.openMemory(d)
	u.openCPU(d)
	defer u.close()

	r.ID = c.ID
	if u.memory == nil || u.cpu == nil {
		members := cgroupProcesses(d.v2)
		if len(members) == 0 {
			members = table().processTreeAndSessions(c.PID)
		}
		if len(members) == 0 {
			return r, false
		}
		for _, p := range members {
			r.CPU += p.CPU + p.Reaped
		}
		r.Memory = residentBytes(members)
	}

	var err error
	if u.memory != nil {
		r.Memory, err = u.cgroupMemory()
	}
	if u.cpu != nil && err == nil {
		r.CPU, err = u.cgroupCPUTime()
	}
	return r, err == nil
}

// cgroupProcesses returns the processes in a control group.
func cgroupProcesses(dir string) (members []procfs.Process) {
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
	below map[int][]int // by pid: the process's children, and the members of the session that it leads
}

func readProcessTable() processTable {
	t := processTable{byPID: map[int]procfs.Process{}, below: map[int][]int{}}
	entries, _ := os.ReadDir("/proc") // on an error, the processes that were not listed count as ended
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

// processTreeAndSessions returns a running process, its descendants, and the members of the sessions that any of them lead. Including
// the sessions finds processes that have lost their parent.
func (t processTable) processTreeAndSessions(rootPID int) (members []procfs.Process) {
	if p, ok := t.byPID[rootPID]; !ok || !p.Running() {
		return nil
	}
	seen := map[int]bool{}
	for todo := []int{rootPID}; len(todo) > 0; todo = todo[1:] {
		if pid := todo[0]; !seen[pid] {
			seen[pid] = true
			members = append(members, t.byPID[pid])
			todo = append(todo, t.below[pid]...)
		}
	}
	return members
}
