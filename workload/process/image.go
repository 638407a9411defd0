//go:build linux

package process

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/container"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// imageCopy is the part of a prepared start that only a copy of an image has.
type imageCopy struct {
	host  *container.Host
	plan  *container.Plan
	ready bool                 // its directories are prepared
	ns    *container.Namespace // kept for restarts; nil before the first start, and under a keeper

	secrets string        // their directory; empty: none
	bound   fs.FileInfo   // the one that ns shows; it is made anew after the copy was at rest
	sources []fs.FileInfo // of the binds that ns shows
}

// prepareImage is the part of prepare for a spec with an image. It mounts nothing, because an
// adopted copy still uses its own mounts.
func prepareImage(d *Driver, p *prepared) error {
	at := container.Places{Own: d.dirs.copyDir(p.spec.ID), State: d.StateDir(p.spec.ID)}
	if dir, err := d.secrets.Dir(p.spec.ID); err == nil && len(p.spec.Secrets) > 0 {
		at.Secrets = dir
	}
	plan, err := d.dirs.scratch.NewPlan(p.spec, at)
	if err != nil {
		return err
	}
	p.image, p.argv, p.user = &imageCopy{host: d.dirs.scratch, plan: plan, secrets: at.Secrets}, p.spec.RevealAll(plan.Argv), &account{uid: plan.User.UID, gid: plan.User.GID}
	p.env = fixedEnviron(p.spec, plan.WithEnv(p.spec).Environ(d.cfg.Host, 0, at.State))
	return nil
}

// prepareDirs prepares the directories of a copy that does not run, before its first start.
func (c *imageCopy) prepareDirs() (err error) {
	if !c.ready {
		err = c.host.Prepare(c.plan)
		c.ready = err == nil
	}
	return err
}

// start starts the copy. Only the first start mounts.
func (c *imageCopy) start(l *launch, proc container.Process) (err error) {
	if !c.ready {
		defer c.plan.RemoveEarlier()
	}
	if err := c.prepareDirs(); err != nil {
		return err
	}
	if c.secrets != "" {
		if now, err := os.Stat(c.secrets); err == nil && !os.SameFile(now, c.bound) {
			c.ns.Close()
			c.ns, c.bound = nil, now
		}
	}
	if now := c.plan.Sources(); !slices.EqualFunc(now, c.sources, os.SameFile) {
		c.ns.Close()
		c.ns, c.sources = nil, now
	}
	if c.ns == nil {
		if c.ns, err = c.plan.Mount(proc.Groups...); err != nil {
			return err
		}
	}
	l.pid, l.pidfd, l.err = c.ns.Start(proc)
	l.executed = time.Now()
	l.giveWay()
	return l.err
}

// process converts the attributes of a start.
func (p *prepared) process(attr *syscall.ProcAttr) container.Process {
	proc := container.Process{Argv: p.argv, Env: attr.Env, Files: [3]uintptr(attr.Files), Groups: p.attach, Terminal: p.terminal}
	if p.cg != nil {
		proc.Cgroup = p.cg.Dir
	}
	return proc
}

// forkCopy starts the first process of a copy.
func (p *prepared) forkCopy(d *Driver, l *launch) error {
	if p.image != nil {
		return p.image.start(l, p.process(l.attr))
	}
	return d.fork(p.user.kind(), l)
}

// forkBeside starts a command beside the copy of a slot.
func (p *prepared) forkBeside(d *Driver, s *slot, l *launch) (err error) {
	if p.image == nil {
		return d.fork(p.user.kind(), l)
	}
	first := s.first.Load()
	if first == nil {
		return container.ErrNotRunning
	}
	l.pid, l.pidfd, err = p.image.plan.Enter(*first, p.process(l.attr))
	return err
}

// explainImage returns the error of a failed start of an image.
func explainImage(id workload.CopyID, err error) error {
	if errors.Is(err, ErrClosed) {
		return err
	}
	return container.Explain(id, err)
}

// inImage reports whether a marked process runs in an image for this driver: it has a root of its
// own, in which it sees the STATE_DIR of its copy.
func (m marked) inImage(d *Driver) bool {
	id, ok := m.copy()
	if !ok {
		return false
	}
	root := "/proc/" + strconv.Itoa(m.pid) + "/root"
	return program.SameFile(root+d.StateDir(id), d.StateDir(id)) && !program.SameFile(root+d.cfg.Dir, d.cfg.Dir)
}

// SetNeighbours sets the names in the hosts files of copies; see container.Host.SetNeighbours.
func (d *Driver) SetNeighbours(of container.Neighbours) { d.dirs.scratch.SetNeighbours(of) }
