package senses

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// awaitReading measures one copy until good accepts the reading.
func awaitReading(t *testing.T, pid int, good func([]Reading) bool) {
	t.Helper()
	var m Meter
	waittest.For(t, "a good reading", func() error {
		if got := m.Read([]Instance{{ID: "web/0"}, {ID: "web/1", PID: pid}}); !good(got) {
			return fmt.Errorf("%+v", got)
		}
		return nil
	})
}

// The first process of the copy only waits. Its child holds 20 MB and uses the CPU.
func TestCPUAndMemoryOfACopyIncludeItsChildProcesses(t *testing.T) {
	const script = `read go; (x=$(head -c 20000000 /dev/zero | tr '\0' x); while :; do :; done) & wait`
	for name, groups := range map[string]func(*testing.T) []string{
		"no group":  func(*testing.T) []string { return nil },
		"version 2": func(t *testing.T) []string { return []string{group(t, "")} },
		"memory group": func(t *testing.T) []string {
			if dir := groupV2(t, "memory"); dir != "" {
				return []string{dir}
			}
			return []string{group(t, "memory")}
		},
	} {
		t.Run(name, func(t *testing.T) {
			dirs := groups(t)
			in, out, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer in.Close()
			first := startWith(t, in, "/bin/sh", "-c", script).Process
			for _, dir := range dirs {
				join(t, dir, first.Pid)
			}
			out.Close()
			awaitReading(t, first.Pid, func(r []Reading) bool {
				return len(r) == 1 && r[0].ID == "web/1" && r[0].Memory > 20e6 && r[0].CPU > 200*time.Millisecond
			})
			_ = first.Kill()
			if len(dirs) == 0 {
				awaitReading(t, first.Pid, func(r []Reading) bool { return len(r) == 0 })
			}
		})
	}
}

func TestProcessTreeIncludesOrphansOfItsSession(t *testing.T) {
	table := processTable{byPID: map[int]procfs.Process{}, below: map[int][]int{}}
	for pid, p := range map[int]procfs.Process{
		10: {Parent: 2, Session: 10, Resident: 1},  // the first process
		11: {Parent: 1, Session: 10, Resident: 2},  // has lost its parent
		12: {Parent: 11, Session: 12, Resident: 4}, // has left the session
		20: {Parent: 2, Session: 20, Resident: 8},  // another copy
	} {
		table.add(pid, p)
	}
	var pages uint64
	for _, p := range table.processTreeAndSessions(10) {
		pages += p.Resident
	}
	if pages != 7 {
		t.Errorf("%d pages, want 7", pages)
	}
}

func TestCPUCounterNeverFalls(t *testing.T) {
	var c cpuCounter
	for _, step := range [][2]time.Duration{{5, 5}, {8, 8}, {3, 8}, {4, 9}} {
		if c = c.next(step[0]); c.total != step[1] {
			t.Errorf("after a sum of %d: %d, want %d", step[0], c.total, step[1])
		}
	}
}
