//go:build linux

package process

import (
	"sync"
	"syscall"
	"testing"
	"time"
)

func TestCallersDuringAScanShareTheNextOne(t *testing.T) {
	var s processScanner
	var waiting []func() (processTable, error)
	scans := 0
	s.read = func() (processTable, error) {
		if scans++; scans == 1 {
			waiting = append(waiting, s.requestScan(), s.requestScan(), s.requestScan())
		}
		return processTable{scans: {}}, nil
	}
	wantScan := func(want int, wait func() (processTable, error)) {
		t.Helper()
		table, err := wait()
		if _, ok := table[want]; !ok || err != nil {
			t.Errorf("got %v, %v; want scan %d", table, err, want)
		}
	}

	wantScan(1, s.requestScan())
	for _, wait := range waiting {
		wantScan(2, wait)
	}
	wantScan(3, s.requestScan())
}

func TestStopsThatShareScansMissNoLateFork(t *testing.T) {
	d := fresh(t, Config{NoCgroups: true})
	handles := startCopies(t, d, 20, `sleep 600 & trap 'setsid sleep 600 & exit' TERM; echo ready; wait`)
	stopTogether(t, handles, time.Second)
	if left, err := findProcessesByEnvNonce(d.tag + "-"); len(left) > 0 || err != nil {
		t.Errorf("%d processes are left: %v", len(left), err)
	}
}

// BenchmarkStopTogether stops 180 copies without control groups. A stop alone takes four scans.
func BenchmarkStopTogether(b *testing.B) {
	const copies = 180
	d := fresh(b, Config{NoCgroups: true})
	scans, cpu := 0, time.Duration(0)
	d.scanner.read = func() (processTable, error) {
		scans++
		return readProcessTable()
	}
	cpuTime := func() time.Duration {
		var usage syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	for b.Loop() {
		handles := startCopies(b, d, copies, "echo ready; exec sleep 600")
		before := cpuTime()
		stopTogether(b, handles, patience)
		cpu += cpuTime() - before
	}
	b.ReportMetric(float64(scans)/float64(b.N*copies), "scans/stop")
	b.ReportMetric(cpu.Seconds()*1000/float64(b.N*copies), "cpu-ms/stop")
}

func startCopies(t testing.TB, d *Driver, count int, script string) (handles []*handle) {
	for n := range count {
		handles = append(handles, start(t, d, shell(n, script), 1))
	}
	for _, h := range handles {
		printed(t, d, h.inst.Spec.ID)
	}
	return handles
}

func stopTogether(t testing.TB, handles []*handle, grace time.Duration) {
	var stops sync.WaitGroup
	for _, h := range handles {
		stops.Go(func() {
			if err := h.Stop(ctxOf(t), syscall.SIGTERM, grace); err != nil {
				t.Error(err)
			}
		})
	}
	stops.Wait()
}
