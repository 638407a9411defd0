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

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// preparedContainer has the extra parts of a prepared start if the copy runs a container image.
type preparedContainer struct {
	host  *container.Host
	plan  *container.Plan
	ready bool // the container's directories have been prepared
	// The container's mount namespace, reused across restarts. It is nil before the first start. It stays nil for a
	// singleton, whose supervising process mounts its own.
	ns *container.Namespace

	secrets        string        // directory of the copy's secrets; empty if it has none
	mountedSecrets fs.FileInfo   // identity of the mounted secrets directory, to detect that it was recreated
	sources        []fs.FileInfo // the bind sources that ns has mounted
}

// prepareImage fills in a prepared start for a spec with an image. It mounts nothing, because an adopted copy still uses
// its own mounts.
func prepareImage(d *Driver, p *preparedStart) error {
	at := container.CopyDirs{Own: d.dirs.copyDir(p.spec.ID), State: d.StateDir(p.spec.ID)}
	if dir, err := d.secrets.Dir(p.spec.ID); err == nil && len(p.spec.Secrets) > 0 {
		at.Secrets = dir
	}
	plan, err := d.dirs.containers.NewPlan(p.spec, at)
	if err != nil {
		return err
	}
	p.image, p.argv, p.user = &preparedContainer{host: d.dirs.containers, plan: plan, secrets: at.Secrets},
		p.spec.ExpandSecretsInArgs(plan.Argv), &account{uid: plan.User.UID, gid: plan.User.GID}
	p.env = environForAllStarts(p.spec, plan.WithEnv(p.spec).Environ(d.cfg.Host, 0, at.State))
	return nil
}

// prepareDirs prepares the directories of a copy that does not run, before its first start.
func (c *preparedContainer) prepareDirs() (err error) {
	if !c.ready {
		err = c.host.Prepare(c.plan)
		c.ready = err == nil
	}
	return err
}

// start starts the copy's process in its container. It builds the mount namespace at the first start, and again if the
// secrets directory or a bind source was replaced.
func (c *preparedContainer) start(l *launchRequest, proc container.Process) (err error) {
	if err := c.prepareDirs(); err != nil {
		return err
	}

	if c.secrets != "" {
		if now, err := os.Stat(c.secrets); err == nil && !os.SameFile(now, c.mountedSecrets) {
			c.ns.Close()
			c.ns, c.mountedSecrets = nil, now
		}
	}
	if now := c.plan.StatBindSources(); !slices.EqualFunc(now, c.sources, os.SameFile) {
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
	l.yieldCPUToRestartedCopy()
	return l.err
}

// containerProcess converts the process attributes of a start to the form that package container takes.
func (p *preparedStart) containerProcess(attr *syscall.ProcAttr) container.Process {
	proc := container.Process{Argv: p.argv, Env: attr.Env, Files: [3]uintptr(attr.Files), Groups: p.v1ProcsFiles, Terminal: p.terminal}
	if p.cg != nil {
		proc.Cgroup = p.cg.Dir
	}
	return proc
}

// forkCopy starts the first process of a copy.
func (p *preparedStart) forkCopy(d *Driver, l *launchRequest) error {
	if p.image != nil {
		return p.image.start(l, p.containerProcess(l.attr))
	}
	return d.fork(p.user.launcherThreadIndex(), l)
}

// forkCommandInCopy starts an extra command for a copy, such as a health check. If the copy runs in a container, the command
// runs in that container too.
func (p *preparedStart) forkCommandInCopy(d *Driver, s *copyState, l *launchRequest) (err error) {
	if p.image == nil {
		return d.fork(p.user.launcherThreadIndex(), l)
	}
	first := s.latest.Load()
	if first == nil {
		return container.ErrNotRunning
	}
	l.pid, l.pidfd, err = p.image.plan.ExecInContainer(*first, p.containerProcess(l.attr))
	return err
}

// explainImageStartError returns the error of a failed start of an image.
func explainImageStartError(id workload.CopyID, err error) error {
	if errors.Is(err, ErrClosed) {
		return err
	}
	return container.WrapStartError(id, err)
}

// runsInContainer reports whether the process runs in a container of this driver: it has its own root directory, in which it
// sees the STATE_DIR of its copy.
func (p discoveredProcess) runsInContainer(d *Driver) bool {
	id, ok := p.copyID()
	if !ok {
		return false
	}
	root := "/proc/" + strconv.Itoa(p.pid) + "/root"
	return program.SameFile(root+d.StateDir(id), d.StateDir(id)) && !program.SameFile(root+d.cfg.Dir, d.cfg.Dir)
}

// SetNeighbours sets the source of the names that are listed in the /etc/hosts files of copies that run images; see
// container.Host.SetNeighbours.
func (d *Driver) SetNeighbours(source container.HostsEntriesFunc) {
	d.dirs.containers.SetNeighbours(source)
}
