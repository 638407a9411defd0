//go:build linux

package install

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
)

// usage is one sample of a host.
type usage map[gauge]int

func (u usage) gauges() []gauge {
	return slices.SortedFunc(maps.Keys(u), func(a, b gauge) int { return cmp.Or(cmp.Compare(a.unit, b.unit), cmp.Compare(a.name, b.name)) })
}

func (u usage) String() string {
	var text strings.Builder
	unit := ""
	for _, g := range u.gauges() {
		if g.unit != unit {
			unit = g.unit
			fmt.Fprintf(&text, "\n%-11s", unit)
		}
		fmt.Fprintf(&text, " %s=%d", g.name, u[g])
	}
	return text.String()
}

// sample measures all hosts. It keeps the round's bug report, whose profiles show where an agent leaks.
func (e *endurance) sample() error {
	for _, h := range e.hosts { // before the report, which collects the agent's garbage
		if _, err := e.scriptOn(h, "sh sample.sh >sample 2>/dev/null"); err != nil {
			return err
		}
	}
	if err := e.script("ganglion debug --cpu 0 --file debug.tar.gz"); err != nil {
		return err
	}

	for _, h := range e.hosts {
		u, err := e.measure(h)
		if err != nil {
			return err
		}
		stacks, err := e.reportedFile(h, "goroutines.txt")
		if err != nil {
			return err
		}
		goroutines, err := countGoroutines(string(stacks))
		if err != nil {
			return fmt.Errorf("the goroutines of %s: %w", h.Name, err)
		}
		e.samples[h] = append(e.samples[h], u)
		e.goroutines[h] = append(e.goroutines[h], goroutines)
		cpu, _ := h.try("awk", "/^usage_usec/ { print int($2 / 1e6) }", "/sys/fs/cgroup/cpu.stat")
		e.Logf("round %d, %s, %s s of CPU since its boot:%v", e.round, h.Name, cpu, u)
	}

	report, err := os.ReadFile(e.admin.Path(enduranceDir + "/debug.tar.gz"))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(e.ArtifactDir(), fmt.Sprintf("debug-%02d.tar.gz", e.round)), report, 0o600)
}

// reportedFile returns a host's file from the round's bug report.
func (e *endurance) reportedFile(h *host, name string) ([]byte, error) {
	out, err := e.scriptOn(e.admin, "tar -xzOf debug.tar.gz --wildcards '*hosts/"+h.Name+"/"+name+"'")
	return []byte(out), err
}

// measureMemory returns the agent's memory after a collection. NATS caches a varying number of large blocks,
// so they have a gauge of their own and count in no other.
func (e *endurance) measureMemory(h *host) (usage, error) {
	facts, err := e.reportedFile(h, "host.json")
	if err != nil {
		return nil, err
	}
	var agent debuginfo.Host
	if err := json.Unmarshal(facts, &agent); err != nil {
		return nil, err
	}
	heap, err := e.reportedFile(h, "heap.pprof")
	if err != nil {
		return nil, err
	}
	blocks, err := bytesAllocatedBy(heap, streamBlockAllocator)
	if err != nil {
		return nil, fmt.Errorf("the heap profile of %s: %w", h.Name, err)
	}
	return usage{
		{"memory", "agent-heap"}:    (int(agent.LiveBytes) - blocks) / 1024,
		{"memory", "agent-used"}:    (int(agent.UsedBytes) - blocks) / 1024,
		{"memory", "stream-blocks"}: blocks / 1024,
	}, nil
}

func (e *endurance) measure(h *host) (usage, error) {
	u, err := e.measureMemory(h)
	if err != nil {
		return nil, err
	}

	rules, err := exec.Command("ip", "netns", "exec", h.Netns, "nft", "list", "ruleset").Output()
	if err != nil {
		return nil, fmt.Errorf("list the nftables of %s: %w", h.Name, err)
	}
	u[gauge{"count", "nftables"}] = strings.Count(string(rules), "\n")

	out, err := e.scriptOn(h, "cat sample")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(out) {
		var g gauge
		var n int
		if _, err := fmt.Sscan(line, &g.unit, &g.name, &n); err == nil { // otherwise the process or the file is gone
			u[g] += n
		}
	}

	for _, g := range []gauge{
		{"memory", "agent"}, {"memory", "agent-heap"}, {"memory", "agent-used"},
		{"descriptors", "ingress"}, {"count", "units"}, {"disk", "raft"},
	} {
		if u[g] <= 0 {
			return nil, fmt.Errorf("the sample of %s lacks %v:\n%s", h.Name, g, out)
		}
	}
	return u, nil
}

// judgeSamples prints each gauge of each host over the run, and fails for those that do not level off.
func (e *endurance) judgeSamples() {
	all := usage{}
	for _, h := range e.hosts {
		if n := len(e.samples[h]); n < fewestSamples || n != len(e.samples[e.hosts[0]]) {
			e.Errorf("%s has %d samples; a verdict needs at least %d, and the same number from each host", h.Name, n, fewestSamples)
			return
		}
		for _, u := range e.samples[h] {
			maps.Copy(all, u)
		}
	}

	for _, g := range all.gauges() {
		samples := map[string][]int{}
		for _, h := range e.hosts {
			for _, u := range e.samples[h] {
				samples[h.Name] = append(samples[h.Name], u[g])
			}
			e.Log(h.Name, g, samples[h.Name])
		}
		if err := judgeGauge(g, samples); err != nil {
			e.Errorf("FAILED: %v", err)
		}
	}
	for _, h := range e.hosts {
		goroutines := goroutineFloors(e.goroutines[h])
		e.Log(h.Name, "floors of goroutines", goroutines)
		if err := goroutines.judge(goroutineSlack); err != nil {
			e.Errorf("FAILED: the goroutines of %s do not level off: %v", h.Name, err)
		}
	}
}
