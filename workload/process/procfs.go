//go:build linux

package process

import (
	"bytes"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/workload/bootclock"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// userHZ is the number of clock ticks per second, as user space sees them on every Linux architecture.
const userHZ = 100

// processAge returns how long a process has run.
func processAge(startTicks uint64) time.Duration {
	return max(0, bootclock.Now()-time.Duration(startTicks)*(time.Second/userHZ))
}

// markedProcess is a process that has NonceVar in its environment, and so belongs to a copy or a check.
type markedProcess struct {
	pid   int
	nonce string
	env   []byte
}

func (m markedProcess) getenv(name string) string { return environValue(m.env, name) }

// findMarkedProcesses returns the processes whose mark (see NonceVar) begins with prefix. It reads every readable environment,
// which takes milliseconds, so it must not be called between an exit and the restart.
func findMarkedProcesses(prefix string) ([]markedProcess, error) {
	found, _, err := scanMarkedProcesses(prefix)
	return found, err
}

// scanMarkedProcesses returns the processes whose mark begins with prefix, and the start times of processes whose environment was
// unreadable. A process that is exiting, or stuck in an exec, shows no mark even if it has one.
func scanMarkedProcesses(prefix string) (found []markedProcess, unreadable map[int]uint64, err error) {
	pids, err := program.Pids()
	if err != nil {
		return nil, nil, err
	}
	unreadable = map[int]uint64{}
	for _, pid := range pids {
		env, err := program.ReadEnviron(pid)
		if err != nil || len(env) == 0 {
			if st, statErr := program.ReadStat(pid); statErr == nil && st.Running() && program.MaySee(pid) &&
				(st.Exiting || err == nil && program.MidExec(pid)) {
				unreadable[pid] = st.Start
			}
			continue
		}
		if !bytes.Contains(env, []byte(NonceVar+"="+prefix)) {
			continue
		}
		if nonce := environValue(env, NonceVar); strings.HasPrefix(nonce, prefix) {
			found = append(found, markedProcess{pid, nonce, env})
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
