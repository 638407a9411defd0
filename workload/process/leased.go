//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/keeper"
	"github.com/ganglion-mesh/ganglion/workload/pauses"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// keeperSocket is the name of the socket of a copy's keeper, in the directory of the copy's records.
const keeperSocket = "keeper"

// Timeouts for a new keeper to start, and for an adopted keeper to answer. They are long enough for an overloaded
// machine, because killing a keeper also kills its copy.
const (
	keeperStartTimeout  = 10 * time.Second
	keeperAnswerTimeout = 5 * time.Second
)

func (d *Driver) keeperClient(id workload.CopyID) *keeper.Client {
	return keeper.NewClient(filepath.Join(d.dirs.recordDir(id), keeperSocket))
}

// leasedHandle is the handle of a copy that runs under a lease, supervised by a keeper. The process that the driver
// records and watches is the keeper.
type leasedHandle struct {
	*keeper.Handle
	process *handle
}

// Stop implements workload.Handle.
func (l *leasedHandle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	defer l.process.driver.interruptPause(l.process.inst.Spec.ID, pauses.ErrStopped)()
	err := l.Handle.Stop(ctx, sig, grace)
	if err == nil {
		l.process.driver.recordStop(l.process)
	}
	return err
}

// keeperProcess implements keeper.Process for the handle of a keeper.
type keeperProcess struct{ *handle }

func (p keeperProcess) Ended() <-chan struct{} { return p.ended }

func (p keeperProcess) Released() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.released && !p.dead
}

// End kills the keeper. The goroutine that watches it kills the rest of the copy.
func (p keeperProcess) End(ctx context.Context) error {
	_ = p.withPidfd(func(fd int) error { return unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) })
	select {
	case <-p.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startUnderKeeper starts a copy that runs under a lease. It starts a keeper process, records that process, and asks it to start
// the copy. The caller holds the slot's lock.
func (d *Driver) startUnderKeeper(ctx context.Context, s *copySlot, spec workload.Spec, n int) (workload.Handle, error) {
	p := s.prep
	if err := keeper.MayStart(*spec.Lease); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}
	if p.image != nil {
		defer p.image.plan.RemoveEarlier()
		if err := p.image.prepareDirs(); err != nil {
			return nil, p.explainStartError(err)
		}
	}

	h, err := d.startKeeper(p, n)
	if errors.As(err, new(*workload.StartError)) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}
	s.live = h

	ctx, cancel := context.WithTimeout(ctx, keeperStartTimeout)
	defer cancel()
	watch, st, err := d.keeperClient(spec.ID).Begin(ctx, d.keeperProgram(p, spec, h.mark), spec.LeaseNow, n)
	if err == nil {
		return d.followKeeper(s, h, watch, st), nil
	}

	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), keeperStartTimeout)
	defer cancel()
	if e := (keeperProcess{h}).End(end); e != nil {
		d.log.Warn("end a keeper that could not start its copy", "copy", spec.ID.String(), "error", e)
	}
	var exec *keeper.StartError
	if errors.As(err, &exec) {
		if p.image != nil {
			return nil, p.explainStartError(exec)
		}
		return nil, p.explainStartError(exec.Errno)
	}
	return nil, fmt.Errorf("start %s: %w", spec.ID, err)
}

// startKeeper starts and records a keeper that has no copy yet. The keeper exits by itself if no request comes.
func (d *Driver) startKeeper(p *preparedStart, n int) (*handle, error) {
	if len(d.cfg.Keeper) == 0 {
		return nil, &workload.StartError{ID: p.spec.ID, Err: fmt.Errorf("a singleton needs a keeper: %w", workload.ErrNoHelpers)}
	}

	if err := d.recordRun(p, runRecord{Boot: d.bootID}); err != nil {
		return nil, fmt.Errorf("record: %w", err)
	}
	if err := d.cg.recreateGroupAfterKeeper(p); err != nil {
		return nil, err
	}
	orders, err := keeper.Listen(filepath.Join(d.dirs.recordDir(p.spec.ID), keeperSocket))
	if err != nil {
		return nil, fmt.Errorf("open its keeper's socket: %w", err)
	}
	defer orders.Close()

	r := runRecord{Boot: d.bootID, Spec: p.hash, Start: n, Nonce: p.nextMark, Since: time.Now()}
	l := &launchRequest{path: d.cfg.Keeper[0], argv: d.cfg.Keeper, attr: &syscall.ProcAttr{
		Dir: "/", Env: []string{NonceVar + "=" + r.Nonce},
		Files: []uintptr{orders.Fd(), p.out[0].Fd(), p.out[1].Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: true},
	}}
	if p.image == nil { // with an image, the keeper does the mounting
		l.volumes, l.binds, l.copyDir = p.spec.Volumes, p.spec.Binds, d.dirs.copyDir(p.spec.ID)
	}
	if err := d.fork(plain, l); err != nil {
		if errors.As(err, new(*volumeError)) {
			return nil, &workload.StartError{ID: p.spec.ID, Err: err}
		}
		return nil, fmt.Errorf("execute its keeper %s: %w", d.cfg.Keeper[0], err)
	}

	h, err := d.newHandle(p.spec, n, l.pid, l.pidfd, r)
	if err != nil {
		killAndReap(l.pid)
		return nil, fmt.Errorf("watch its keeper: %w", err)
	}
	h.begun, h.isKeeper, h.cgroup = r.Since, true, p.cgroupPath()

	p.nextMark = ""
	r.Pid, r.StartTime = l.pid, h.inst.StartTime
	if err := d.recordRun(p, r); err != nil {
		d.log.Warn("start is not recorded", "copy", p.spec.ID.String(), "error", err)
	}
	if p.neverStarted {
		p.neverStarted = false
		removeSpecsExcept(d.dirs.recordDir(p.spec.ID), p.hash)
	}

	h.watch()
	return h, nil
}

func (p *preparedStart) cgroupPath() string {
	if p.cg == nil {
		return ""
	}
	return p.cg.Path
}

// keeperProgram returns the program for a keeper to run. Its environment has the fencing token of this start's lease.
func (d *Driver) keeperProgram(p *preparedStart, spec workload.Spec, mark string) keeper.Program {
	env := append([]string{NonceVar + "=" + mark}, p.env...)
	for i, kv := range env {
		if strings.HasPrefix(kv, "GANGLION_TOKEN=") {
			env[i] = "GANGLION_TOKEN=" + strconv.FormatUint(spec.Lease.Token, 10)
		}
	}
	order := keeper.Program{
		Path: p.path, Argv: p.argv, Dir: p.dir, Env: env, Settings: program.Granted(spec.Settings),
		Plain: p.user.launcherKind() == plain, Cgroup: p.cgroupPath(), Attach: p.v1ProcsFiles,
	}
	if p.image != nil {
		order.Image, order.Plain = p.image.plan, true
	} else if p.user != nil {
		order.User = &keeper.Account{UID: p.user.uid, GID: p.user.gid, Groups: p.user.groups}
	}
	return order
}

// followKeeper returns the handle of a copy, given the handle h of its keeper's process.
func (d *Driver) followKeeper(s *copySlot, h *handle, watch *keeper.Watch, st keeper.Status) workload.Handle {
	l := &leasedHandle{process: h}
	l.Handle = keeper.NewHandle(keeper.HandleConfig{
		Spec: h.inst.Spec, Client: d.keeperClient(h.inst.Spec.ID), Watch: watch, Process: keeperProcess{h},
		Began: func(i workload.Instance) { s.latest.Store(&i) }, Explain: h.explainOOM,
	}, st)
	s.latest.Store(new(l.Instance()))
	if !d.goUnlessClosed(l.Run) {
		l.Run() // returns at once: the closed driver has released the keeper
	}
	return l
}

// killLeftoversOfKeeper kills the remaining processes of a copy whose keeper has ended, without a timeout. These are all
// processes in its cgroup or, without one, all with its mark (see NonceVar).
func (h *handle) killLeftoversOfKeeper() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan struct{})
	defer close(done)
	if !h.driver.goUnlessClosed(func() {
		select {
		case <-h.driver.closing:
			cancel()
		case <-done:
		}
	}) {
		return // the driver is closed; the next agent kills the leftover processes in Adopt
	}
	if err := killKeeperOrphans(ctx, h.cgroup, h.mark); err != nil {
		h.driver.log.Warn("kill the orphans of a keeper", "copy", h.inst.Spec.ID.String(), "error", err)
	}
}

func killKeeperOrphans(ctx context.Context, path, mark string) error {
	if path == "" {
		return killOrphans(ctx, []string{mark})
	}
	cg, err := program.OpenCgroup(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer cg.Close()
	return (&processSet{cg: cg}).killAndWait(ctx)
}

// killOrphansOfDeadKeeper kills the orphans of a recorded keeper that has ended.
func (a *adoption) killOrphansOfDeadKeeper(ctx context.Context, id workload.CopyID, r runRecord) error {
	s, err := readSpec(a.d.dirs.recordDir(id), r.Spec)
	if err != nil || s.Spec.Lease == nil || r.Nonce == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, keeperStartTimeout)
	defer cancel()
	return killKeeperOrphans(ctx, s.Cgroup, r.Nonce)
}

// adoptKeeper adopts a running keeper. A keeper that has no copy or does not answer is killed with all its processes,
// because its lease cannot be extended.
func (a *adoption) adoptKeeper(id workload.CopyID, h *handle, s specRecord, r runRecord) bool {
	h.isKeeper, h.cgroup = true, s.Cgroup
	ctx, cancel := context.WithTimeout(context.Background(), keeperAnswerTimeout)
	defer cancel()
	watch, err := a.d.keeperClient(id).Watch(ctx)
	if err == nil && watch.First().Keeps() {
		a.keepers[id], a.byID[id], a.runs[id] = watch, h, r
		return true
	}
	if err == nil {
		watch.Close()
	}

	a.d.log.Warn("killing a keeper that has no copy or does not answer", "copy", id.String(), "error", err)
	_ = h.withPidfd(func(fd int) error { return unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) })
	h.pidfd.Close()
	end, cancel := context.WithTimeout(context.Background(), keeperStartTimeout)
	defer cancel()
	if err := killKeeperOrphans(end, s.Cgroup, h.mark); err != nil {
		a.d.log.Warn("kill the orphans of a keeper", "copy", id.String(), "error", err)
	}
	return false
}
