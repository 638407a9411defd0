package workloadtest

import (
	"fmt"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Working returns a command of the in-memory driver that uses a core for d after each start, and then runs idle. As
// run.before, it ends after d.
func Working(d time.Duration) []string { return []string{progWork, d.String()} }

// Waiting is like Working, but uses no CPU time.
func Waiting(d time.Duration) []string { return []string{progWait, d.String()} }

// StartedUp returns a check of the in-memory driver that passes once Host.HasStartedUp is true for the copy.
func StartedUp() []string { return []string{progStartedUp} }

// HasStartedUp reports whether a copy runs, and its run.before and its Working or Waiting are over.
func (h *Host) HasStartedUp(id workload.CopyID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.procs[id].hasStartedUp()
}

func (p *proc) hasStartedUp() bool {
	if p == nil {
		return false
	}
	before, command := splitCommand(p.inst.Spec.Command)
	return time.Since(p.begun) >= startupTime(before)+startupTime(command)
}

// splitCommand returns the run.before and the program of a command. run.before must be Working or Waiting.
func splitCommand(argv []string) (before, command []string) {
	if len(argv) > 6 && argv[3] == workload.BeforeName && startupTime(argv[4:6]) > 0 {
		return argv[4:6], argv[6:]
	}
	return nil, argv
}

// startupTime returns the duration of Working or Waiting, and 0 for another program.
func startupTime(argv []string) (d time.Duration) {
	if len(argv) == 2 && (argv[0] == progWork || argv[0] == progWait) {
		d, _ = time.ParseDuration(argv[1])
	}
	return d
}

// ReadActivity implements workload.ActivityReader.
func (m *Memory) ReadActivity(inst workload.Instance) (workload.Activity, error) {
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	p := m.host.procs[inst.Spec.ID]
	if p == nil || p.inst.Pid != inst.Pid {
		return workload.Activity{}, fmt.Errorf("read the activity of %s: %w", inst.Spec.ID, syscall.ESRCH)
	}

	before, command := splitCommand(p.inst.Spec.Command)
	age := time.Since(p.begun)
	a := workload.Activity{Before: age < startupTime(before)}
	for _, argv := range [][]string{before, command} {
		spent := min(age, startupTime(argv))
		if age -= spent; spent > 0 && argv[0] == progWork {
			a.CPU += spent
		}
	}
	return a, nil
}
