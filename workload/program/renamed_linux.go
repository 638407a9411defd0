package program

import (
	"os"
	"syscall"

	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use MoveToV1Cgroups.
func AttachV1(cgroupProcsFiles []string, pid int, cg *Cgroup) error {
	return MoveToV1Cgroups(cgroupProcsFiles, pid, cg)
}

// Deprecated: Use CatchIgnoredSignals.
func CatchIgnored() { CatchIgnoredSignals() }

// Deprecated: Use RecreateIfKilled.
func (c *Cgroup) Renewed() (*Cgroup, error) { return c.RecreateIfKilled() }

// Deprecated: Use WasKilled.
func (c *Cgroup) Spent() bool { return c.WasKilled() }

// Deprecated: Use ChownNewBindDirs.
func ClaimBinds(spec workload.Spec) error { return ChownNewBindDirs(spec) }

// Deprecated: Use DropUnsupportedSettings.
func Granted(s workload.Settings) workload.Settings { return DropUnsupportedSettings(s) }

// Deprecated: Use ChownTree.
func HandOver(root *os.Root, name string, uid, gid uint32, oldUIDs ...uint32) error {
	return ChownTree(root, name, uid, gid, oldUIDs...)
}

// Deprecated: Use CopyPaths.
type Home = CopyPaths

// Deprecated: Use DescribePathMismatch.
func (p CopyPaths) Displaced(pid int) string { return p.DescribePathMismatch(pid) }

// Deprecated: Use DataDirOfStdout.
func (p CopyPaths) OpenedBy(pid int) string { return p.DataDirOfStdout(pid) }

// Deprecated: Use KillIfSameProcess.
func KillExact(pid int, startTime uint64) { KillIfSameProcess(pid, startTime) }

// Deprecated: Use CanReadEnviron.
func MaySee(pid int) bool { return CanReadEnviron(pid) }

// Deprecated: Use IsExecInProgress.
func MidExec(pid int) bool { return IsExecInProgress(pid) }

// Deprecated: Use OpenBindSourceDir.
func OpenToFill(b workload.Bind) (dir *os.File, hasDefaultOwner bool, err error) {
	return OpenBindSourceDir(b)
}

// Deprecated: Use RunOnDedicatedThread.
func OwnThread(f func()) { RunOnDedicatedThread(f) }

// Deprecated: Use SignalIfSameProcess.
func SignalExact(pid int, startTime uint64, sig syscall.Signal) {
	SignalIfSameProcess(pid, startTime, sig)
}

// Deprecated: Use CloneBindSource.
func TakeBind(b workload.Bind, nodev bool) (m *Mount, err error) { return CloneBindSource(b, nodev) }

// Deprecated: Use BelongsToOtherAgent.
func Twin(pid int, dataDir string) bool { return BelongsToOtherAgent(pid, dataDir) }
