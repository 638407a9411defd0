//go:build linux

package process

import (
	"runtime"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// processTable is the result of one scan of /proc: the running processes, by pid. Its readers must not change it.
type processTable map[int]scannedProcess

type scannedProcess struct {
	program.Stat
	// nonce returns the process's NonceVar. The first call reads the environment, which can take long, so a copy that knows
	// the process as its own does not wait for that.
	nonce func() string
}

func readProcessTable() (processTable, error) {
	pids, err := program.Pids()
	if err != nil {
		return nil, err
	}
	table := make(processTable, len(pids))
	for _, pid := range pids {
		if st, err := program.ReadStat(pid); err == nil && st.Running() {
			table[pid] = scannedProcess{st, sync.OnceValue(func() string {
				env, _ := program.ReadEnviron(pid) // an unreadable environment has no nonce
				return environValue(env, NonceVar)
			})}
		}
	}
	return table, nil
}

// processScanner lets copies that stop together share their scans of /proc. A caller never gets a scan that began before
// its call, because that scan may lack a process that was forked meanwhile. So all who call during one scan share the next.
type processScanner struct {
	read func() (processTable, error)

	scanning sync.Mutex // held during a scan

	mu   sync.Mutex
	next func() (processTable, error) // the scan that has not begun yet; nil if nobody waits
}

// requestScan returns a function that waits for the next scan, and runs it if no other caller does.
func (s *processScanner) requestScan() func() (processTable, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = sync.OnceValues(s.runNextScan)
	}
	return s.next
}

func (s *processScanner) runNextScan() (processTable, error) {
	s.scanning.Lock()
	defer s.scanning.Unlock()
	runtime.Gosched() // with few processors, other stops are ready to run and have not asked yet

	s.mu.Lock()
	s.next = nil
	s.mu.Unlock()
	return s.read()
}
