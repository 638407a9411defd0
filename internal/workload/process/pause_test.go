//go:build linux

package process

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// The guard resumes the copy of a killed agent. If the guard is killed too, the next agent does.
func TestKilledAgentLeavesNothingPaused(t *testing.T) {
	modes(t, func(t *testing.T, cfg Config) {
		d := fresh(t, cfg)
		d.Close()
		s := shell(0, "")
		s.Command = workloadtest.Writer("copy")
		file := workloadtest.Written(filepath.Join(d.StateDir(s.ID), "copy"))
		told := agentConfig{Dir: cfg.Dir, NoCgroups: cfg.NoCgroups, Start: []workload.Spec{s}, Pause: true}

		agent, _ := startAgent(t, "agent", told)
		guard := guardOf(t, agent.Process.Pid)
		workloadtest.Rests(t, file)
		_ = agent.Process.Kill()
		_ = agent.Wait()
		file.Grows(t)
		waittest.Until(t, "the guard has ended", func() bool { return !alive(guard) })

		agent, _ = startAgent(t, "agent", told)
		suspend(t, agent.Process.Pid) // it would resume the copy of a dead guard
		if err := syscall.Kill(guardOf(t, agent.Process.Pid), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		_ = agent.Process.Kill()
		_ = agent.Wait()
		workloadtest.Rests(t, file)
		adopt(t, open(t, cfg))
		file.Grows(t)
	})
}

// guardOf returns the guard among the children of an agent.
func guardOf(t *testing.T, agent int) int {
	t.Helper()
	pids, err := program.Pids()
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range pids {
		if st, err := program.ReadStat(pid); err != nil || st.Parent != agent {
			continue
		}
		if argv, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline"); strings.Contains(string(argv), pauses.Command) {
			return pid
		}
	}
	t.Fatal("the agent has no guard")
	return 0
}
