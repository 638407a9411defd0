//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/output"
	"github.com/ganglion-mesh/ganglion/workload/pauses"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// prepared has the parts of a start that are the same for each start of one Spec.
// Making it is slow; using it is the exec.
type prepared struct {
	spec   workload.Spec
	path   string // of the program that is executed
	argv   []string
	dir    string
	env    []string // without GANGLION_START and the mark
	user   *account
	out    [2]*os.File
	run    *os.File // the record of the last start
	hash   string   // of the spec file
	next   string   // the mark of the next start, recorded; empty: none is
	fresh  bool     // no start of this spec yet: older spec files are still kept
	cg     *program.Cgroup
	attach []string // v1 groups to put the copy into after its start

	image    *imageCopy // nil: it runs no image
	terminal string     // of a command beside an image
}

// close may be called on nil.
func (p *prepared) close() {
	if p == nil {
		return
	}
	for _, f := range []*os.File{p.out[0], p.out[1], p.run} {
		if f != nil {
			f.Close()
		}
	}
	if p.image != nil {
		p.image.ns.Close()
	}
	p.cg.Remove() // not while a copy lives in it: the kernel refuses
}

// openOutput is Open or Reopen of the output store.
type openOutput func(workload.CopyID, output.Owner) (stdout, stderr *os.File, err error)

// prepare makes everything a spec needs.
func (d *Driver) prepare(spec workload.Spec, open openOutput) (p *prepared, err error) {
	p = &prepared{spec: cloneSpec(spec), fresh: true}
	defer func() {
		if err != nil {
			p.cg.Close() // it may be the group of a start before
			p.cg = nil
			p.close()
			p = nil
		}
	}()
	if spec.Container != nil {
		err = prepareImage(d, p)
	} else {
		err = prepareProgram(d, p)
	}
	if err != nil {
		return p, err
	}
	if spec.Streams != nil {
		err = p.takeTerminal(spec.Streams.Terminal)
	} else {
		p.out[0], p.out[1], err = open(spec.ID, p.user.owner())
	}
	if err != nil {
		return p, err
	}
	d.cg.prepareGroup(p)
	return p, d.prepareRecord(p)
}

// prepareProgram is the part of prepare for a program of the host or of a package.
func prepareProgram(d *Driver, p *prepared) (err error) {
	spec := p.spec
	if len(spec.Command) == 0 {
		return &workload.StartError{ID: spec.ID, Err: errors.New("the command is empty")}
	}
	if p.user, err = d.account(spec); err != nil {
		return err
	}
	if err = program.CheckVolumes(spec, d.cfg.Dir, d.root); err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	if err = program.ClaimBinds(spec); err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	if err = d.dirs.makeCopyDir(spec, p.user); err != nil {
		return fmt.Errorf("prepare directory of %s: %w", spec.ID, err)
	}
	p.dir, p.env = program.WorkDir(spec, d.dirs.copyDir(spec.ID)), d.environ(spec)
	if err = program.StatDir(spec.OnHost(p.dir)); err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	return p.resolve(d.dirs.copyDir(spec.ID))
}

// environ is Spec.Environ with the user's login and the secrets, and without the variables that differ from
// start to start.
func (d *Driver) environ(spec workload.Spec) []string {
	name := spec.User
	if !d.root {
		name = strconv.Itoa(os.Geteuid())
	}
	return fixedEnviron(spec, program.LoginOf(name, spec.ID, d.dirs.copyDir(spec.ID)).AddTo(spec).Environ(d.cfg.Host, 0, d.StateDir(spec.ID)))
}

// fixedEnviron returns the variables that all starts share: env with the secrets of spec, and
// without GANGLION_START.
func fixedEnviron(spec workload.Spec, env []string) []string {
	return slices.DeleteFunc(spec.WithSecretEnviron(env), func(kv string) bool { return strings.HasPrefix(kv, "GANGLION_START=") })
}

func (d *Driver) prepareRecord(p *prepared) (err error) {
	dir := d.dirs.recordDir(p.spec.ID)
	if err = os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("record %s: %w", p.spec.ID, err)
	}
	s := started{Spec: p.spec}
	if p.cg != nil {
		s.Cgroup = p.cg.Path
	}
	if p.hash, err = writeSpec(dir, s); err != nil {
		return fmt.Errorf("record %s: %w", p.spec.ID, err)
	}
	p.run, err = os.OpenFile(filepath.Join(dir, runFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("record %s: %w", p.spec.ID, err)
	}
	return nil
}

// Start implements workload.Driver.
func (d *Driver) Start(ctx context.Context, spec workload.Spec, n int) (workload.Handle, error) {
	s, err := d.slot(spec.ID)
	if err != nil {
		return nil, err
	}
	defer s.gate.Interrupt(pauses.ErrStarted)()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if s.live != nil && !s.live.gone.Load() {
		return nil, fmt.Errorf("start %s: the copy is already running as process %d", spec.ID, s.live.inst.Pid)
	}
	if err := d.clearSlot(ctx, s); err != nil {
		return nil, fmt.Errorf("start %s: kill the orphans of an earlier start: %w", spec.ID, err)
	}
	if s.prep == nil || !s.prep.spec.Equal(&spec) || spec.Container.Cleans() {
		if err := d.reprepare(ctx, s, spec); err != nil {
			return nil, err
		}
	}
	if spec.Settings.RuntimeDir != "" {
		if err := d.dirs.makeRuntimeDir(s.prep, d.boot); err != nil {
			return nil, err
		}
	}
	if spec.Lease != nil {
		h, err := d.startLeased(ctx, s, spec, n)
		if err != nil {
			return nil, s.unprepare(err)
		}
		return h, nil
	}
	h, err := d.start(s.prep, n)
	if err != nil {
		return nil, s.unprepare(err)
	}
	s.live = h
	s.first.Store(&h.inst)
	return h, nil
}

// unprepare drops the prepared start after a failure, so that the next start
// prepares again. It returns err.
func (s *slot) unprepare(err error) error {
	s.prep.close()
	s.prep = nil
	return err
}

// clearSlot kills the processes of a copy's earlier starts, and keeps their handle
// from stopping the next start. On the fast path it does nothing.
func (d *Driver) clearSlot(ctx context.Context, s *slot) error {
	if s.live != nil {
		if err := s.live.retire(ctx); err != nil {
			return err
		}
	}
	if err := killOrphans(ctx, s.orphans); err != nil {
		return err
	}
	s.orphans = nil
	return nil
}

// reprepare is the slow path: the first start of a spec, or of this agent process.
func (d *Driver) reprepare(ctx context.Context, s *slot, spec workload.Spec) error {
	if s.prep == nil && s.live == nil {
		if err := d.refuseUnadopted(spec.ID); err != nil {
			return err
		}
	}
	if err := d.dirs.removeRuntimeDir(spec.ID, d.boot); err != nil { // of an earlier spec
		return fmt.Errorf("start %s: %w", spec.ID, err)
	}
	p, err := d.prepare(spec, d.out.Open)
	if err != nil {
		return err
	}
	old := s.prep
	s.prep = p
	if old != nil {
		if p.cg != nil && old.cg != nil {
			old.cg.Close() // the same group, to be kept
			old.cg = nil
		}
		old.close()
	}
	if p.cg == nil {
		return nil
	}
	g := group{cg: p.cg}
	if err := g.end(ctx); err != nil {
		return fmt.Errorf("start %s: kill the orphans of an earlier start: %w", spec.ID, err)
	}
	return nil
}

// start is the fast path: the exec, and one plain write of the record after it.
func (d *Driver) start(p *prepared, n int) (*handle, error) {
	if err := d.arm(p, run{Boot: d.boot}); err != nil {
		return nil, fmt.Errorf("record start of %s: %w", p.spec.ID, err)
	}
	if p.cg != nil && p.cg.Spent() {
		if err := d.cg.renewGroup(p); err != nil {
			return nil, fmt.Errorf("start %s: %w", p.spec.ID, err)
		}
	}
	begun := time.Now()
	l := p.launch(p.attr(d.null, n, p.next), d.dirs.copyDir(p.spec.ID))
	l.restart = !p.fresh
	if err := p.forkCopy(d, l); err != nil {
		return nil, p.explain(err)
	}
	r := run{Boot: d.boot, Spec: p.hash, Start: n, Nonce: p.next, Since: l.executed}
	if d.afterFork != nil {
		d.afterFork()
	}
	h, err := d.newHandle(p.spec, n, l.pid, l.pidfd, r)
	if err != nil {
		abandon(l.pid)
		return nil, fmt.Errorf("watch %s: %w", p.spec.ID, err)
	}
	if h.begun, h.group.cg = begun, p.cg; p.image != nil {
		h.init = p.image.ns.Init()
	}
	p.next = ""
	r.Pid, r.StartTime = l.pid, h.inst.StartTime
	if err := d.arm(p, r); err != nil {
		d.log.Warn("start is not recorded", "copy", p.spec.ID.String(), "error", err)
	}
	d.afterStart(p, l.pid)
	h.watch()
	return h, nil
}

// arm records r and the mark of the start after it, unless that is done. A disk
// that refuses writes does not prevent the start: the next agent process finds
// such a copy by its mark.
func (d *Driver) arm(p *prepared, r run) error {
	if p.next != "" {
		return nil
	}
	r.Next = next{Spec: p.hash, Nonce: d.newMark(strconv.FormatUint(p.spec.Generation, 10))}
	err := writeRun(p.run, r)
	if refusal := durable.Refusal(err); refusal != "" {
		d.log.Warn("start is not recorded: the next agent has to find the copy by its mark", "copy", p.spec.ID.String(), "why", refusal)
	} else if err != nil {
		return err
	}
	p.next = r.Next.Nonce
	return nil
}

// disarm records that a copy was stopped and none was started after it, and removes its
// runtime directory.
func (d *Driver) disarm(h *handle) {
	s, err := d.slot(h.inst.Spec.ID)
	if err != nil || h.check {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.live == h && h.inst.Spec.Settings.RuntimeDir != "" {
		if err := d.dirs.removeRuntimeDir(h.inst.Spec.ID, d.boot); err != nil {
			d.log.Warn("clean up after a stop", "copy", h.inst.Spec.ID.String(), "error", err)
		}
	}
	if s.live != h || s.prep == nil || s.prep.next == "" {
		return
	}
	s.prep.next = ""
	if err := writeRun(s.prep.run, run{Boot: d.boot, StartTime: h.inst.StartTime}); err != nil {
		d.log.Warn("stop is not recorded", "copy", h.inst.Spec.ID.String(), "error", err)
	}
}

// abandon kills and reaps a child that cannot be watched. Its pid is valid until
// then.
func abandon(pid int) {
	_ = syscall.Kill(-pid, syscall.SIGKILL)
	_, _ = syscall.Wait4(pid, nil, 0, nil)
}

// afterStart does the work that can wait until the copy runs.
func (d *Driver) afterStart(p *prepared, pid int) {
	d.resetOOMScore(pid)
	if err := program.AttachV1(p.attach, pid, p.cg); err != nil {
		d.log.Warn("limits of a copy are not enforced", "copy", p.spec.ID.String(), "error", err)
	}
	if p.fresh {
		p.fresh = false
		dropSpecs(d.dirs.recordDir(p.spec.ID), p.hash)
	}
}

// attr returns the process attributes for start n.
func (p *prepared) attr(null *os.File, n int, nonce string) *syscall.ProcAttr {
	env := make([]string, 0, len(p.env)+2)
	env = append(env, NonceVar+"="+nonce) // first, where a search finds it soonest
	env = append(env, p.env...)
	env = append(env, "GANGLION_START="+strconv.Itoa(n))
	sys := &syscall.SysProcAttr{Setsid: true, Credential: p.user.credential()}
	if p.cg != nil {
		sys.UseCgroupFD, sys.CgroupFD = true, int(p.cg.Dir.Fd())
	}
	attr := &syscall.ProcAttr{Dir: p.dir, Env: env, Sys: sys}
	if c := p.spec.Streams; c != nil {
		attr.Files, sys.Setctty = []uintptr{c.Stdin.Fd(), c.Stdout.Fd(), c.Stderr.Fd()}, c.Terminal != ""
	} else {
		attr.Files = []uintptr{null.Fd(), p.out[0].Fd(), p.out[1].Fd()}
	}
	return attr
}

// cloneSpec copies a spec, so that the caller's later changes do not affect it.
func cloneSpec(s workload.Spec) workload.Spec {
	s.Command, s.Env, s.Volumes = slices.Clone(s.Command), maps.Clone(s.Env), slices.Clone(s.Volumes)
	s.Binds = slices.Clone(s.Binds)
	return s
}
