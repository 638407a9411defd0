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

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// preparedStart has the parts of a start that are the same for each start of one Spec. Making it is slow; with it, a
// restart is little more than the exec.
type preparedStart struct {
	spec         workload.Spec
	path         string // path of the program to execute
	argv         []string
	dir          string
	env          []string // environment, without the per-start variables GANGLION_START and NonceVar
	user         *account
	fileCaps     program.Capabilities // the file capabilities that the programs may gain
	out          [2]*os.File
	run          *os.File // open run file, which records the copy's latest start
	specHash     string   // hash of the spec, which is saved in the file spec-HASH
	nextNonce    string   // unique ID for the next run's environment, already saved; empty if not yet chosen
	neverStarted bool     // this spec was not started yet, so older spec files are still kept
	cg           *program.Cgroup
	v1ProcsFiles []string // cgroup.procs files of the v1 cgroups that the copy joins after its start

	image    *preparedContainer // nil if the copy runs no image
	terminal string             // path of the terminal, for a command in a container
}

// close releases the files, the namespace and the cgroup of a prepared start. p may be nil.
func (p *preparedStart) close() {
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
	p.cg.Remove() // the kernel refuses this while the cgroup has processes
}

// openOutput is the type of output.Store's methods Open and Reopen.
type openOutput func(workload.CopyID, output.FileOwner) (stdout, stderr *os.File, err error)

// prepare makes the directories, output files, cgroup and record that all starts of spec share.
func (d *Driver) prepare(ctx context.Context, spec workload.Spec, open openOutput) (p *preparedStart, err error) {
	p = &preparedStart{spec: cloneSpec(spec), neverStarted: true}
	defer func() {
		if err != nil {
			p.cg.Close() // keep the cgroup: an earlier start may still use it
			p.cg = nil
			p.close()
			p = nil
		}
	}()

	if spec.Container != nil {
		err = prepareImage(d, p)
	} else {
		err = prepareProgram(ctx, d, p)
	}
	if err != nil {
		return p, err
	}

	if spec.Streams != nil {
		err = p.chownTerminal(spec.Streams.Terminal)
	} else {
		p.out[0], p.out[1], err = open(spec.ID, p.user.owner())
	}
	if err != nil {
		return p, err
	}

	d.cg.prepareGroup(p)
	return p, d.prepareRecord(p)
}

// prepareProgram fills in a prepared start for a spec without an image, whose program is on the host or in an app package.
func prepareProgram(ctx context.Context, d *Driver, p *preparedStart) (err error) {
	spec := p.spec
	if len(spec.Command) == 0 {
		return &workload.StartError{ID: spec.ID, Err: errors.New("the command is empty")}
	}
	if p.user, err = d.account(ctx, spec); err != nil {
		return err
	}

	if err = program.CheckVolumes(spec, d.cfg.Dir, d.isRoot); err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	if err = program.ChownNewBindDirs(spec, p.user.hostUser()); err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	if err = d.dirs.makeCopyDir(spec, p.user); err != nil {
		return fmt.Errorf("prepare directory of %s: %w", spec.ID, err)
	}

	p.dir, p.env = program.WorkDir(spec, d.dirs.copyDir(spec.ID)), d.environ(spec, p.user)
	if err = program.StatDir(spec.ToHostPath(p.dir)); err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	return p.resolveCommand(d.dirs.copyDir(spec.ID))
}

// environ returns a copy's environment, with the login variables and the secrets, but without the variables that differ
// from start to start.
func (d *Driver) environ(spec workload.Spec, user *account) []string {
	login := program.LoginOf(user.hostUser(), spec.ID, d.dirs.copyDir(spec.ID))
	return environForAllStarts(spec, login.AddTo(spec).Environ(d.cfg.Host, 0, d.StateDir(spec.ID)))
}

// environForAllStarts returns the variables that all starts share: env with the secrets of spec, and
// without GANGLION_START.
func environForAllStarts(spec workload.Spec, env []string) []string {
	return slices.DeleteFunc(spec.WithSecretEnviron(env), func(kv string) bool { return strings.HasPrefix(kv, "GANGLION_START=") })
}

func (d *Driver) prepareRecord(p *preparedStart) (err error) {
	dir := d.dirs.recordDir(p.spec.ID)
	if err = os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("record %s: %w", p.spec.ID, err)
	}
	s := specRecord{Spec: p.spec}
	if p.cg != nil {
		s.Cgroup = p.cg.Path
	}
	if p.specHash, err = writeSpec(dir, s); err != nil {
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
	s, err := d.getOrCreateCopyState(spec.ID)
	if err != nil {
		return nil, err
	}

	defer s.pauseLock.ResumeAndBlockPauses(pauses.ErrStarted)()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if s.live != nil && !s.live.gone.Load() {
		return nil, fmt.Errorf("start %s: the copy is already running as process %d", spec.ID, s.live.inst.Pid)
	}

	if err := d.cleanUpEarlierStarts(ctx, s); err != nil {
		return nil, fmt.Errorf("start %s: kill the orphans of an earlier start: %w", spec.ID, err)
	}
	if s.prep == nil || !s.prep.spec.Equal(&spec) || spec.Container.DiscardsWritableLayer() {
		if err := d.replacePreparedStart(ctx, s, spec); err != nil {
			return nil, err
		}
	}
	if spec.Settings.RuntimeDir != "" {
		if err := d.dirs.makeRuntimeDir(s.prep, d.bootID); err != nil {
			return nil, err
		}
	}

	if spec.Lease != nil {
		h, err := d.startSingletonCopy(ctx, s, spec, n)
		if err != nil {
			return nil, s.dropPreparedStart(err)
		}
		return h, nil
	}
	h, err := d.start(s.prep, n)
	if err != nil {
		return nil, s.dropPreparedStart(err)
	}
	s.live = h
	s.latest.Store(&h.inst)
	return h, nil
}

// dropPreparedStart drops the prepared start after a failure, so that the next start
// prepares again. It returns err.
func (s *copyState) dropPreparedStart(err error) error {
	s.prep.close()
	s.prep = nil
	return err
}

// cleanUpEarlierStarts kills the processes left from a copy's earlier starts. It also detaches the old handle from the cgroup, so that
// the handle cannot kill the next start. After an ordinary exit there is nothing to kill.
func (d *Driver) cleanUpEarlierStarts(ctx context.Context, s *copyState) error {
	if s.live != nil {
		if err := s.live.detachFromCgroup(ctx); err != nil {
			return err
		}
	}
	if err := killOrphans(ctx, s.orphans); err != nil {
		return err
	}
	s.orphans = nil
	return nil
}

// replacePreparedStart sets up the directories, output files and cgroup for a spec, and caches them for fast restarts in
// place of the previous ones. This slow path runs when the agent process first starts the spec.
func (d *Driver) replacePreparedStart(ctx context.Context, s *copyState, spec workload.Spec) error {
	if s.prep == nil && s.live == nil {
		if err := d.refuseIfRunningUnadopted(spec.ID); err != nil {
			return err
		}
	}
	if err := d.dirs.removeRuntimeDir(spec.ID, d.bootID); err != nil { // an earlier spec may have left a runtime directory
		return fmt.Errorf("start %s: %w", spec.ID, err)
	}

	p, err := d.prepare(ctx, spec, d.out.Open)
	if err != nil {
		return err
	}
	old := s.prep
	s.prep = p
	if old != nil {
		if p.cg != nil && old.cg != nil {
			old.cg.Close() // close without removing: the new prepared start uses the same cgroup
			old.cg = nil
		}
		old.close()
	}

	if p.cg == nil {
		return nil
	}
	g := processSet{cg: p.cg}
	if err := g.killAndWait(ctx); err != nil {
		return fmt.Errorf("start %s: kill the orphans of an earlier start: %w", spec.ID, err)
	}
	return nil
}

// start starts a prepared copy. This is the fast path: the exec, and one unsynced write of the record after it.
func (d *Driver) start(p *preparedStart, n int) (*handle, error) {
	if err := d.recordRun(p, runRecord{Boot: d.bootID}); err != nil {
		return nil, fmt.Errorf("record start of %s: %w", p.spec.ID, err)
	}
	if p.cg != nil && p.cg.WasKilled() {
		if err := d.cg.recreateCgroupAfterKill(p); err != nil {
			return nil, fmt.Errorf("start %s: %w", p.spec.ID, err)
		}
	}

	begun := time.Now()
	l := p.newLaunchRequest(p.procAttr(d.null, n, p.nextNonce), d.dirs.copyDir(p.spec.ID))
	l.restart = !p.neverStarted
	if err := p.forkCopy(d, l); err != nil {
		return nil, p.explainStartError(err)
	}
	r := runRecord{Boot: d.bootID, Spec: p.specHash, Start: n, Nonce: p.nextNonce, Since: l.executed}
	if d.afterFork != nil {
		d.afterFork()
	}

	h, err := d.newHandle(p.spec, n, l.pid, l.pidfd, r)
	if err != nil {
		killAndReap(l.pid)
		return nil, fmt.Errorf("watch %s: %w", p.spec.ID, err)
	}
	if h.begun, h.group.cg = begun, p.cg; p.image != nil {
		h.init = p.image.ns.InitProcess()
	}

	p.nextNonce = ""
	r.Pid, r.StartTime = l.pid, h.inst.StartTime
	if err := d.recordRun(p, r); err != nil {
		d.log.Warn("start is not recorded", "copy", p.spec.ID.String(), "error", err)
	}

	d.afterStart(p, l.pid)
	h.watch()
	return h, nil
}

// recordRun saves the run record, together with a fresh NonceVar value for the copy's next start. It does nothing if an
// unused value has already been saved. A full or read-only disk causes only a warning: even without the record, a later
// agent can find the copy by searching process environments for NonceVar.
func (d *Driver) recordRun(p *preparedStart, r runRecord) error {
	if p.nextNonce != "" {
		return nil
	}
	r.Next = nextRunIdentity{Spec: p.specHash, Nonce: d.newProcessNonce(strconv.FormatUint(p.spec.Generation, 10))}
	err := writeRunRecord(p.run, r)
	if refusal := durable.WriteFailureReason(err); refusal != "" {
		d.log.Warn("start is not recorded: the next agent has to find the copy by its mark", "copy", p.spec.ID.String(), "why", refusal)
	} else if err != nil {
		return err
	}
	p.nextNonce = r.Next.Nonce
	return nil
}

// recordStop records that a copy was stopped and that no restart follows, and removes its runtime directory.
func (d *Driver) recordStop(h *handle) {
	s, err := d.getOrCreateCopyState(h.inst.Spec.ID)
	if err != nil || h.isCheck {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.live == h && h.inst.Spec.Settings.RuntimeDir != "" {
		if err := d.dirs.removeRuntimeDir(h.inst.Spec.ID, d.bootID); err != nil {
			d.log.Warn("clean up after a stop", "copy", h.inst.Spec.ID.String(), "error", err)
		}
	}

	if s.live != h || s.prep == nil || s.prep.nextNonce == "" {
		return
	}
	s.prep.nextNonce = ""
	if err := writeRunRecord(s.prep.run, runRecord{Boot: d.bootID, StartTime: h.inst.StartTime}); err != nil {
		d.log.Warn("stop is not recorded", "copy", h.inst.Spec.ID.String(), "error", err)
	}
}

// killAndReap kills and reaps a child that cannot be watched. The pid cannot be reused before the child is reaped.
func killAndReap(pid int) {
	_ = syscall.Kill(-pid, syscall.SIGKILL)
	_, _ = syscall.Wait4(pid, nil, 0, nil)
}

// afterStart does the work that can wait until the copy runs.
func (d *Driver) afterStart(p *preparedStart, pid int) {
	d.resetOOMScore(pid)
	if err := program.MoveToV1Cgroups(p.v1ProcsFiles, pid, p.cg); err != nil {
		d.log.Warn("limits of a copy are not enforced", "copy", p.spec.ID.String(), "error", err)
	}
	if p.neverStarted {
		p.neverStarted = false
		removeSpecsExcept(d.dirs.recordDir(p.spec.ID), p.specHash)
	}
}

// procAttr returns the process attributes for the copy's nth start.
func (p *preparedStart) procAttr(null *os.File, n int, nonce string) *syscall.ProcAttr {
	env := make([]string, 0, len(p.env)+2)
	env = append(env, NonceVar+"="+nonce) // first, so that a search of the environment finds it soonest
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
