package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// mostPerCopy bounds the memory that an idle copy costs the agent and the collector, in MB.
const mostPerCopy = 0.5

// BenchmarkOutput prints the memory of the output collector, what one more idle copy costs the
// agent and the collector together, and the CPU that they need for a copy that writes 100 MB a minute.
func BenchmarkOutput(b *testing.B) {
	const copies, window = 200, 20 * time.Second
	h := rig.New(b, 1).Hosts[0]
	h.StartAgent()
	h.Must("init", "--name", "bench")
	declare := func(name string, count int, script string) {
		h.Must("apply", h.File(name+".hcl", fmt.Sprintf("app %q {\n count = %d\n run { command = [\"/bin/sh\", \"-c\", %q] }\n}\n", name, count, script)))
	}
	declare("first", 1, "echo up; exec sleep 100000")
	collector := collectorOf(b, h)
	memory := func() float64 {
		time.Sleep(window) // the heaps settle
		return resident(b, h.Pid(), "RssAnon") + resident(b, collector, "RssAnon")
	}
	for b.Loop() {
		before := memory()
		b.ReportMetric(resident(b, collector, "RssAnon"), "collector-own-MB")
		b.ReportMetric(resident(b, collector, "VmRSS"), "collector-rss-MB")
		declare("idle", copies, "echo up; echo up >&2; exec sleep 100000")
		each := (memory() - before) / copies
		if b.ReportMetric(each, "MB/copy"); each > mostPerCopy {
			b.Errorf("an idle copy costs %.2f MB, want at most %.1f", each, mostPerCopy)
		}
		h.Must("delete", "idle", "--yes")
		declare("loud", 1, `while :; do i=0; while [ $i -lt 200 ]; do printf '%099d\n' $i; i=$((i+1)); done; sleep 0.01; done`)
		agent, own := rig.CPUTime(b, h.Pid()), rig.CPUTime(b, collector)
		time.Sleep(window)
		b.ReportMetric(100*float64(rig.CPUTime(b, h.Pid())-agent)/float64(window), "loud-agent-cpu-%")
		b.ReportMetric(100*float64(rig.CPUTime(b, collector)-own)/float64(window), "loud-collector-cpu-%")
		b.Log(h.Must("logs", "loud", "--runs"))
	}
	b.ReportMetric(0, "ns/op")
}

// collectorOf waits for the output collector of a host.
func collectorOf(t testing.TB, h *rig.Host) (pid int) {
	rig.Await(t, func() error {
		for _, pid = range h.Pids() {
			if argv, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); strings.Contains(string(argv), "\x00collector\x00") {
				return nil
			}
		}
		return fmt.Errorf("%s has no collector", h.Name)
	})
	return pid
}
