//go:build linux

package systemd

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// quotaStep is the smallest step of CPUQuota= in a unit file, 0.01 % of a core, in microseconds per second. minQuota is
// the smallest quota that the kernel accepts.
const (
	quotaStep = percent / 100
	minQuota  = 10 * quotaStep
)

// cpuQuotaUSec returns the CPU limit of spec, which must have one, in microseconds per second.
func cpuQuotaUSec(spec workload.Spec) uint64 {
	return max(uint64(math.Round(spec.CPU*1e6/quotaStep))*quotaStep, minQuota)
}

// quotaFile is the name of the drop-in file with a copy's declared CPU limit. It sorts before 50-CPUQuota.conf, where
// systemd saves a limit that is changed at runtime, so throttling can override it.
const quotaFile = "10-cpu.conf"

// quotaDropIn returns the text of a drop-in that preserves a copy's exact CPU limit, or "" if the limit is a whole
// percentage. At a daemon-reload, systemd rounds a quota that was set over D-Bus down to whole percents: 12.5% becomes 12%,
// and 0.5% is lost. The drop-in sets CPUQuota= twice: first rounded up, for older systemd versions that reject fractions,
// and then exactly.
func quotaDropIn(spec workload.Spec) string {
	if spec.CPU <= 0 || cpuQuotaUSec(spec)%percent == 0 {
		return ""
	}
	share := float64(cpuQuotaUSec(spec)) / percent
	return fmt.Sprintf("[Service]\nCPUQuota=%.0f%%\nCPUQuota=%.2f%%\n", math.Ceil(share), share)
}

// writeCPUQuotaDropIn writes the drop-in that preserves a running unit's CPU limit across
// reloads.
func (h *handle) writeCPUQuotaDropIn() {
	text := quotaDropIn(h.spec)
	if text == "" {
		return
	}
	dir := filepath.Join(runtimeUnits, h.unit+".d")
	err := os.MkdirAll(dir, 0o755)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, quotaFile), []byte(text), 0o644)
	}
	if err != nil {
		h.d.log.Warn("the CPU limit of a copy changes at the next daemon-reload", "unit", h.unit, "error", err)
	}
	if h.hasEnded() { // the unit was already cleaned up, so nothing else would remove this drop-in
		_ = os.RemoveAll(dir)
	}
}

// memoryV1 is where systemd mounts the memory hierarchy of cgroup version 1.
const memoryV1 = "/sys/fs/cgroup/memory"

// denySwap makes the memory limit of a copy include swap on hosts with cgroup v1. PID 1 supports MemorySwapMax= only
// with cgroup v2.
func denySwap(unit string, pid int, limit int64) error {
	if limit <= 0 {
		return nil
	}
	group := program.MemoryGroupV1(pid)
	if !strings.HasSuffix(group, "/"+unit) {
		return nil
	}
	err := program.DenySwapV1(filepath.Join(memoryV1, group), limit)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the copy has just ended
	}
	return err
}
