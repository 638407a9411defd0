//go:build linux

package process

import (
	"bytes"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// userHZ is the number of clock ticks per second, as user space sees them on every Linux architecture.
const userHZ = 100

// processAge returns how long a process has run.
func processAge(startTicks uint64) time.Duration {
	return max(0, bootclock.Now()-time.Duration(startTicks)*(time.Second/userHZ))
}

// discoveredProcess is a process that a scan of /proc has found to have NonceVar in its environment. So it belongs to a copy or
// a health check.
type discoveredProcess struct {
	pid   int
	nonce string
	env   []byte
}

func (p discoveredProcess) getenv(name string) string { return environValue(p.env, name) }

// findProcessesByEnvNonce returns the processes whose environment has a NonceVar value with the given prefix. It scans all of
// /proc, which takes milliseconds. Do not call it while a crashed copy waits to be restarted, because that would add to the
// downtime.
func findProcessesByEnvNonce(prefix string) ([]discoveredProcess, error) {
	found, _, err := scanProcessesByEnvNonce(prefix)
	return found, err
}

// scanProcessesByEnvNonce returns the processes whose environment has a NonceVar value with the given prefix. The environment
// cannot be read while a process is exiting or in the middle of an exec. Such processes are returned separately, as a map
// from pid to start time.
func scanProcessesByEnvNonce(prefix string) (found []discoveredProcess, unreadable map[int]uint64, err error) {
	pids, err := program.Pids()
	if err != nil {
		return nil, nil, err
	}
	unreadable = map[int]uint64{}
	for _, pid := range pids {
		env, err := program.ReadEnviron(pid)
		if err != nil || len(env) == 0 {
			if st, statErr := program.ReadStat(pid); statErr == nil && st.Running() && program.CanReadEnviron(pid) &&
				(st.Exiting || err == nil && program.IsExecInProgress(pid)) {
				unreadable[pid] = st.Start
			}
			continue
		}
		if !bytes.Contains(env, []byte(NonceVar+"="+prefix)) {
			continue
		}
		if nonce := environValue(env, NonceVar); strings.HasPrefix(nonce, prefix) {
			found = append(found, discoveredProcess{pid, nonce, env})
		}
	}
	return found, unreadable, nil
}

func environValue(env []byte, name string) string {
	for kv := range bytes.SplitSeq(env, []byte{0}) {
		if v, ok := bytes.CutPrefix(kv, []byte(name+"=")); ok {
			return string(v)
		}
	}
	return ""
}
