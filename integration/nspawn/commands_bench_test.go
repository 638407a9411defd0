//go:build linux

package nspawn

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// BenchmarkSenseEachSecond measures the CPU time that a sense adds to an idle host, if it runs a small program each second.
// It counts all processes of the host: PID 1, the journal, the agent, the runner and the commands. An idle host is measured
// over the same time.
func BenchmarkSenseEachSecond(b *testing.B) {
	const settle, window, maxPercent = 20 * time.Second, time.Minute, 1.0
	idle, sensing := startMesh(b, "--allow-run"), startMesh(b, "--allow-run")
	sensing.must("ganglion", "mesh", "set", "reflex_stage=off")
	sensing.apply(commandSense("probe", "", "/usr/bin/test", "-e", "/etc/passwd"))
	sensing.awaitVariable("sense:probe", "sense.ok", "true")
	<-time.After(settle) // an agent does more in its first seconds

	var without, with float64
	for b.Loop() {
		idleBefore, sensingBefore := idle.cpuTime(), sensing.cpuTime()
		<-time.After(window)
		without = 100 * float64(idle.cpuTime()-idleBefore) / float64(window)
		with = 100 * float64(sensing.cpuTime()-sensingBefore) / float64(window)
	}
	sensing.awaitVariable("sense:probe", "sense.ok", "true")

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(without, "idle-%core")
	b.ReportMetric(with-without, "added-%core")
	if with-without > maxPercent {
		b.Errorf("a sense adds %.2f %% of a core to %.2f %%, want at most %.0f %%", with-without, without, maxPercent)
	}
}

// cpuTime returns the CPU time of all processes that the host has had.
func (a agent) cpuTime() time.Duration {
	a.t.Helper()
	stat, err := os.ReadFile(filepath.Join(a.group, "cpu.stat"))
	var usec time.Duration
	if err == nil {
		_, err = fmt.Sscanf(string(stat), "usage_usec %d", &usec)
	}
	if err != nil {
		a.t.Fatal(err)
	}
	return usec * time.Microsecond
}
