//go:build linux

package process

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// cgroups has the directories under which this driver makes cgroups; a path is empty if the driver cannot use that
// hierarchy. The driver uses cgroup v2, with or without controllers, to start and kill a copy's processes as a whole.
// Limits need controllers: those of v2 if they can be enabled, otherwise those of v1.
type cgroups struct {
	v2       string // parent directory of the copies' v2 cgroups
	v2memory bool
	v2cpu    bool
	v1memory string
	v1cpu    string
	log      *slog.Logger
}

// findCgroups probes which cgroup features the agent can use. The copies' cgroups lie below the agent's own, so that a
// limit on the agent also applies to them.
func findCgroups(name string, log *slog.Logger) cgroups {
	c := cgroups{log: log}
	hierarchies, own := procfs.ReadOwnCgroups()
	for _, h := range hierarchies {
		switch dir := filepath.Join(agentCgroupDir(h, own), name); {
		case h.V2():
			c.v2 = tryMakeV2BaseCgroup(dir, log)
		case slices.Contains(h.Controllers, "memory"):
			c.v1memory = dir
		case slices.Contains(h.Controllers, "cpu"):
			c.v1cpu = dir
		}
	}
	if c.v2 != "" {
		c.enableV2Controllers()
	}
	return c
}

// agentCgroupDir returns the cgroup directory of the agent's service in a hierarchy.
func agentCgroupDir(h procfs.Hierarchy, agentCgroups procfs.CgroupPaths) string {
	if dir, ok := h.Dir(systemdUnitCgroup(agentCgroups.PathIn(h))); ok {
		return dir
	}
	return h.Point // the group is outside of this container's view
}

// systemdUnitCgroup returns the cgroup of the agent's systemd unit, given the agent's own cgroup. They differ if the unit has
// DelegateSubgroup=agent. The unit's cgroup then has no process, and can delegate controllers to its children.
func systemdUnitCgroup(agentCgroup string) string {
	if strings.HasSuffix(agentCgroup, ".service/agent") {
		return filepath.Dir(agentCgroup)
	}
	return agentCgroup
}

// tryMakeV2BaseCgroup makes the base cgroup dir. It returns dir if processes can be started in cgroups below it, and otherwise "".
func tryMakeV2BaseCgroup(dir string, log *slog.Logger) string {
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		log.Debug("no cgroups", "error", err)
		return ""
	}
	err := probeCgroupStart(dir)
	if err == nil {
		return dir
	}
	log.Debug("no cgroups", "dir", dir, "error", err)
	_ = os.Remove(dir)
	return ""
}

// probeCgroupStart checks that a process can be started in a cgroup below base, by starting a nonexistent program and
// expecting ENOENT. It uses a child cgroup, because base accepts no process once an earlier agent has enabled a
// controller in it.
func probeCgroupStart(base string) error {
	dir := filepath.Join(base, "probe") // cannot collide with a copy's cgroup, whose name has a dot
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	defer os.Remove(dir) //nolint:errcheck // the next probe uses it
	f, err := openDir(nil, dir)
	if err != nil {
		return err
	}
	defer f.Close()

	if _, err := os.Stat(filepath.Join(dir, "cgroup.kill")); err != nil {
		return err
	}
	sys := &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(f.Fd())}
	_, err = syscall.ForkExec(filepath.Join(dir, "no-such-program"), []string{"probe"}, &syscall.ProcAttr{Sys: sys})
	if errors.Is(err, syscall.ENOENT) {
		return nil
	}
	return err
}

// enableV2Controllers enables the memory and cpu controllers for the copies' cgroups. It does nothing if the parent cgroup
// of c.v2 has processes, as the cgroup of a service usually does. In such a cgroup the kernel refuses the memory controller.
// It accepts the cpu controller, but makes the cgroup threaded, and then no process can start in the cgroups below.
func (c *cgroups) enableV2Controllers() {
	parent := filepath.Dir(c.v2)
	if _, err := os.Stat(filepath.Join(parent, "cgroup.type")); err == nil { // the root cgroup lacks this file, and is allowed to have processes
		if procs, _ := os.ReadFile(filepath.Join(parent, "cgroup.procs")); len(procs) > 0 {
			return
		}
	}

	for _, ctl := range []struct {
		name string
		on   *bool
	}{{"memory", &c.v2memory}, {"cpu", &c.v2cpu}} {
		for _, dir := range []string{parent, c.v2} {
			*ctl.on = os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+ctl.name), 0) == nil
			if !*ctl.on {
				break
			}
		}
	}
}

// removeEmptyCgroups removes the copies' empty cgroups, such as those that a killed agent has left, and then their empty
// parents. The kernel refuses to remove a cgroup with a process.
func (c *cgroups) removeEmptyCgroups() {
	for _, base := range []string{c.v2, c.v1memory, c.v1cpu} {
		if base == "" {
			continue
		}
		entries, _ := os.ReadDir(base) // it may not exist
		for _, entry := range entries {
			if _, ofCopy := parseCopyName(entry.Name()); ofCopy && entry.IsDir() {
				_ = unix.Rmdir(filepath.Join(base, entry.Name()))
			}
		}
		_ = unix.Rmdir(base)
	}
}

// applyLimits sets the CPU and memory limits of a cgroup. It returns the cgroup v1 files to which the pid must be
// written after the start; with v2 the process starts in its cgroup. The error says which limits are not enforced, and
// why.
func (c *cgroups) applyLimits(name string, g *program.Cgroup, cpu float64, memory int64) (attach []string, err error) {
	var errs []error
	if memory > 0 {
		if g != nil && c.v2memory {
			errs = append(errs, writeCgroupFile(g.Path, "memory.max", strconv.FormatInt(memory, 10)), program.DenySwap(g.Path))
		} else {
			procs, err := applyV1Limit(c.v1memory, name, "memory", func(dir string) error { return program.LimitMemoryV1(dir, memory) })
			attach, errs = append(attach, procs...), append(errs, err)
		}
	}

	if cpu > 0 {
		quota := strconv.Itoa(max(1000, int(cpu*100_000))) // microseconds of each 100 ms, the kernel's default period
		if g != nil && c.v2cpu {
			errs = append(errs, writeCgroupFile(g.Path, "cpu.max", quota+" 100000"))
		} else {
			procs, err := applyV1Limit(c.v1cpu, name, "cpu", func(dir string) error { return writeCgroupFile(dir, "cpu.cfs_quota_us", quota) })
			attach, errs = append(attach, procs...), append(errs, err)
		}
	}
	return attach, errors.Join(errs...)
}

func applyV1Limit(base, name, controller string, limit func(dir string) error) ([]string, error) {
	if base == "" {
		return nil, fmt.Errorf("limit %s: this host has no cgroup controller for it that the agent can use", controller)
	}
	dir := filepath.Join(base, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	return []string{filepath.Join(dir, "cgroup.procs")}, limit(dir)
}

func writeCgroupFile(dir, file, value string) error {
	return os.WriteFile(filepath.Join(dir, file), []byte(value), 0)
}

// removeV1Groups removes the v1 groups of a copy that does not run.
func (c *cgroups) removeV1Groups(name string) {
	for _, base := range []string{c.v1memory, c.v1cpu} {
		if base != "" {
			_ = unix.Rmdir(filepath.Join(base, name))
		}
	}
}

// prepareGroup makes the copy's cgroups and sets its limits. If the host cannot,
// the copy runs without them.
func (c *cgroups) prepareGroup(p *preparedStart) {
	name := copyName(p.spec.ID)
	if c.v2 != "" {
		cg, err := program.MakeCgroup(filepath.Join(c.v2, name))
		if err != nil {
			c.log.Warn("copy gets no cgroup", "copy", p.spec.ID.String(), "error", err)
		}
		p.cg = cg
	}
	c.setLimits(p)
}

func (c *cgroups) setLimits(p *preparedStart) {
	var err error
	if p.v1ProcsFiles, err = c.applyLimits(copyName(p.spec.ID), p.cg, p.spec.CPU, p.spec.Memory); err != nil {
		c.log.Warn("limits of a copy are not enforced", "copy", p.spec.ID.String(), "error", err)
	}
}

// recreateCgroupAfterKill recreates a copy's cgroup after cgroup.kill was used on the remaining processes of the last start.
func (c *cgroups) recreateCgroupAfterKill(p *preparedStart) error {
	cg, err := p.cg.RecreateIfKilled()
	if err != nil {
		return err
	}
	p.cg = cg
	c.setLimits(p)
	return nil
}

// recreateSingletonCgroup gives a singleton copy a fresh cgroup before a start. The driver's handle to the old one may be
// stale, because the process that supervised the copy's previous run can kill or replace the cgroup.
func (c *cgroups) recreateSingletonCgroup(p *preparedStart) error {
	if p.cg == nil {
		return nil
	}
	cg, err := program.MakeCgroup(p.cg.Path)
	if err != nil {
		return err
	}
	if cg.Populated() {
		cg.Close()
		return fmt.Errorf("its group %s is not empty", p.cg.Path)
	}
	p.cg.Close()
	p.cg = cg
	c.setLimits(p)
	return nil
}
