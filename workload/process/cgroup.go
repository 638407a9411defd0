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

	"github.com/ganglion-mesh/ganglion/internal/procfs"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload/program"
)

// cgroups are the directories under which this driver makes groups; empty where
// it cannot. v2 serves to start and to kill a group whole, with or without
// controllers. Limits need the controllers: those of v2 where they can be
// enabled for the groups, else those of v1.
type cgroups struct {
	v2       string // base of the copies' groups
	v2memory bool
	v2cpu    bool
	v1memory string
	v1cpu    string
	log      *slog.Logger
}

// findCgroups probes which cgroup features the agent can use. Groups are made
// below the agent's own, so that a limit on it holds for them.
func findCgroups(name string, log *slog.Logger) cgroups {
	c := cgroups{log: log}
	hierarchies, own := procfs.Own()
	for _, h := range hierarchies {
		switch dir := filepath.Join(ownDir(h, own), name); {
		case h.V2():
			c.v2 = tryV2(dir, log)
		case slices.Contains(h.Controllers, "memory"):
			c.v1memory = dir
		case slices.Contains(h.Controllers, "cpu"):
			c.v1cpu = dir
		}
	}
	if c.v2 != "" {
		c.enableV2()
	}
	return c
}

// ownDir returns the directory of the agent's service in a hierarchy.
func ownDir(h procfs.Hierarchy, own procfs.Groups) string {
	if dir, ok := h.Dir(serviceGroup(own.In(h))); ok {
		return dir
	}
	return h.Point // the group is outside of this container's view
}

// serviceGroup returns the group of the agent's unit if that has DelegateSubgroup=agent, and else
// own. The unit's group then has no process, and can hand controllers down.
func serviceGroup(own string) string {
	if strings.HasSuffix(own, ".service/agent") {
		return filepath.Dir(own)
	}
	return own
}

// tryV2 makes the base and returns it, if processes can be started in groups below it.
func tryV2(dir string, log *slog.Logger) string {
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		log.Debug("no cgroups", "error", err)
		return ""
	}
	err := probe(dir)
	if err == nil {
		return dir
	}
	log.Debug("no cgroups", "dir", dir, "error", err)
	_ = os.Remove(dir)
	return ""
}

// probe starts a nonexistent program in a group of the base. If that fails with ENOENT, groups work.
// The base itself takes no process once an earlier agent has enabled a controller in it.
func probe(base string) error {
	dir := filepath.Join(base, "probe") // the groups of copies have a dot in their names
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

// enableV2 hands the controllers down to the groups, unless processes live in the group above
// the base, as in the usual group of a service. The kernel refuses memory there. It accepts cpu,
// but makes the group threaded, and then no process can start in the groups below.
func (c *cgroups) enableV2() {
	parent := filepath.Dir(c.v2)
	if _, err := os.Stat(filepath.Join(parent, "cgroup.type")); err == nil { // the root group has none, and may have processes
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

// removeBase removes the empty groups, such as those that a killed agent has left, and then the empty
// bases. The kernel refuses to remove a group with a process.
func (c *cgroups) removeBase() {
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

// limits sets the limits of a spec and returns the files to which the copy's pid
// is to be written after its start (version 1 alone: a process of version 2 is
// started in its group). The error says which limits are not enforced, and why.
func (c *cgroups) limits(name string, g *program.Cgroup, cpu float64, memory int64) (attach []string, err error) {
	var errs []error
	if memory > 0 {
		if g != nil && c.v2memory {
			errs = append(errs, set(g.Path, "memory.max", strconv.FormatInt(memory, 10)), program.DenySwap(g.Path))
		} else {
			procs, err := v1Limit(c.v1memory, name, "memory", func(dir string) error { return program.LimitMemoryV1(dir, memory) })
			attach, errs = append(attach, procs...), append(errs, err)
		}
	}
	if cpu > 0 {
		quota := strconv.Itoa(max(1000, int(cpu*100_000))) // microseconds of each 100 ms, the kernel's default period
		if g != nil && c.v2cpu {
			errs = append(errs, set(g.Path, "cpu.max", quota+" 100000"))
		} else {
			procs, err := v1Limit(c.v1cpu, name, "cpu", func(dir string) error { return set(dir, "cpu.cfs_quota_us", quota) })
			attach, errs = append(attach, procs...), append(errs, err)
		}
	}
	return attach, errors.Join(errs...)
}

func v1Limit(base, name, controller string, limit func(dir string) error) ([]string, error) {
	if base == "" {
		return nil, fmt.Errorf("limit %s: this host has no cgroup controller for it that the agent can use", controller)
	}
	dir := filepath.Join(base, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	return []string{filepath.Join(dir, "cgroup.procs")}, limit(dir)
}

func set(dir, file, value string) error {
	return os.WriteFile(filepath.Join(dir, file), []byte(value), 0)
}

// removeV1 removes the v1 groups of a copy that does not run.
func (c *cgroups) removeV1(name string) {
	for _, base := range []string{c.v1memory, c.v1cpu} {
		if base != "" {
			_ = unix.Rmdir(filepath.Join(base, name))
		}
	}
}

// prepareGroup makes the copy's cgroups and sets its limits. If the host cannot,
// the copy runs without them.
func (c *cgroups) prepareGroup(p *prepared) {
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

func (c *cgroups) setLimits(p *prepared) {
	var err error
	if p.attach, err = c.limits(copyName(p.spec.ID), p.cg, p.spec.CPU, p.spec.Memory); err != nil {
		c.log.Warn("limits of a copy are not enforced", "copy", p.spec.ID.String(), "error", err)
	}
}

// renewGroup recreates a group in which the rest of the last start was killed.
func (c *cgroups) renewGroup(p *prepared) error {
	cg, err := p.cg.Renewed()
	if err != nil {
		return err
	}
	p.cg = cg
	c.setLimits(p)
	return nil
}

// remakeGroup recreates the copy's group: the previous keeper may have killed or
// replaced it.
func (c *cgroups) remakeGroup(p *prepared) error {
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
