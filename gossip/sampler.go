package gossip

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strconv"

	"github.com/shirou/gopsutil/v3/cpu"
	"github.com/shirou/gopsutil/v3/disk"
	"github.com/shirou/gopsutil/v3/mem"
)

// Sampler measures this host's CPU, memory, disk and pressure gauges. Each sample reads a few small files in /proc and
// makes one statfs call. It is not safe for concurrent use.
type Sampler struct {
	dataDir     string
	pressureDir string
	busy, total float64 // CPU seconds at the last sample, since boot
}

// NewSampler returns a Sampler whose disk gauge measures the file system of dataDir.
func NewSampler(dataDir string) *Sampler {
	return &Sampler{dataDir: dataDir, pressureDir: "/proc/pressure"}
}

// Sample returns vitals with the gauges filled in. CPU is the share used since the last sample or, for the first
// sample, since boot. A gauge that cannot be read is Unmeasured; for example, an old kernel, or one started without
// psi=1, reports no pressure.
func (s *Sampler) Sample(ctx context.Context) Vitals {
	v := Vitals{CPU: s.cpu(ctx), Memory: Unmeasured, Disk: Unmeasured, Pressure: s.pressure()}
	if m, err := mem.VirtualMemoryWithContext(ctx); err == nil && m.Total > 0 {
		v.Memory = 1 - float64(m.Available)/float64(m.Total)
	}
	if d, err := disk.UsageWithContext(ctx, s.dataDir); err == nil {
		v.Disk = d.UsedPercent / 100
	}
	return v
}

func (s *Sampler) cpu(ctx context.Context) float64 {
	times, err := cpu.TimesWithContext(ctx, false)
	if err != nil || len(times) != 1 {
		return Unmeasured
	}
	t := times[0]
	idle := t.Idle + t.Iowait
	busy := t.User + t.System + t.Nice + t.Irq + t.Softirq + t.Steal
	return s.busyShareSinceLast(busy, busy+idle)
}

// busyShareSinceLast returns the fraction of CPU time that was busy since the last call, given the cumulative counters.
func (s *Sampler) busyShareSinceLast(busy, total float64) float64 {
	dBusy, dTotal := busy-s.busy, total-s.total
	s.busy, s.total = busy, total
	if dTotal <= 0 {
		return Unmeasured
	}
	return min(max(dBusy/dTotal, 0), 1) // the kernel's counters may step back a little
}

// pressure returns the highest of the kernel's CPU, memory and I/O pressure values. Each is the share of the last ten
// seconds in which some task waited for that resource.
func (s *Sampler) pressure() float64 {
	worst := float64(Unmeasured)
	for _, name := range []string{"cpu", "memory", "io"} {
		b, err := os.ReadFile(filepath.Join(s.pressureDir, name))
		if err != nil {
			continue
		}
		if v, ok := parsePressureAvg10(b); ok {
			worst = max(worst, v)
		}
	}
	return worst
}

// parsePressureAvg10 parses "some avg10=1.23" in a pressure file, and returns the percentage as a fraction.
func parsePressureAvg10(b []byte) (float64, bool) {
	for sc := bufio.NewScanner(bytes.NewReader(b)); sc.Scan(); {
		fields := bytes.Fields(sc.Bytes())
		if len(fields) < 2 || string(fields[0]) != "some" {
			continue
		}
		text, ok := bytes.CutPrefix(fields[1], []byte("avg10="))
		v, err := strconv.ParseFloat(string(text), 64)
		return v / 100, ok && err == nil && v >= 0 && v <= 100
	}
	return 0, false
}
