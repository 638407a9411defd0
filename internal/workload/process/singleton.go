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

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/keeper"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// leaseKeeperSocket is the file name of the control socket of the process that supervises a singleton copy. It lies in the copy's
// record directory.
const leaseKeeperSocket = "keeper"

// Timeouts for the lease keeper, the process that supervises a singleton copy: one for a new process to start, and one for
// an adopted process to answer. They are generous, because on a timeout the process is killed together with its copy.
const (
	keeperStartTimeout  = 10 * time.Second
	keeperAnswerTimeout = 5 * time.Second
)

func (d *Driver) leaseKeeperClient(id workload.CopyID) *keeper.Client {
	return keeper.NewClient(filepath.Join(d.dirs.recordDir(id), leaseKeeperSocket))
}

// singletonHandle is the handle of a singleton copy, which may run only while it holds a lease. The copy's parent is a lease
// keeper process, which enforces that. The driver records and watches that parent, not the copy itself.
type singletonHandle struct {
	*keeper.Handle
	process *handle
}

// Stop implements workload.Handle.
func (h *singletonHandle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	defer h.process.driver.interruptPause(h.process.inst.Spec.ID, pauses.ErrStopped)()
	err := h.Handle.Stop(ctx, sig, grace)
	if err == nil {
		h.process.driver.recordStop(h.process)
	}
	return err
}

// leaseKeeperProcess adapts a handle to the interface keeper.Process. The handle refers to the process that supervises a
// singleton copy.
type leaseKeeperProcess struct{ *handle }

func (p leaseKeeperProcess) Ended() <-chan struct{} { return p.ended }

func (p leaseKeeperProcess) Released() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.released && !p.dead
}

// End kills the process that supervises the singleton copy, and waits until the copy is gone too. The goroutine that watches
// for that exit kills any processes that the copy has left.
func (p leaseKeeperProcess) End(ctx context.Context) error {
	_ = p.withPidfd(func(fd int) error { return unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) })
	select {
	case <-p.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startSingletonCopy starts a singleton copy. It first launches and records a lease keeper, the process that will stop the
// copy when its lease expires. It then asks that process to run the copy. The caller holds s.mu.
func (d *Driver) startSingletonCopy(ctx context.Context, s *copyState, spec workload.Spec, startNumber int) (workload.Handle, error) {
	p := s.prep
	if err := keeper.MayStart(*spec.Lease); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}
	if p.image != nil {
		if err := p.image.prepareDirs(); err != nil {
			return nil, p.explainStartError(err)
		}
	}

	h, err := d.startLeaseKeeperProcess(p, startNumber)
	if errors.As(err, new(*workload.StartError)) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}
	s.live = h

	ctx, cancel := context.WithTimeout(ctx, keeperStartTimeout)
	defer cancel()
	watch, st, err := d.leaseKeeperClient(spec.ID).WatchAndStartCopy(ctx, d.buildSingletonProgram(p, spec, h.runNonce), spec.CurrentLease, startNumber)
	if err == nil {
		return d.newSingletonHandle(s, h, watch, st), nil
	}

	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), keeperStartTimeout)
	defer cancel()
	if e := (leaseKeeperProcess{h}).End(end); e != nil {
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

// startLeaseKeeperProcess launches the process that will supervise a singleton copy, and saves its pid. The process waits for a request
// to start the copy, and exits by itself if none comes.
func (d *Driver) startLeaseKeeperProcess(p *preparedStart, startNumber int) (*handle, error) {
	if len(d.cfg.Keeper) == 0 {
		return nil, &workload.StartError{ID: p.spec.ID, Err: fmt.Errorf("a singleton needs a keeper: %w", workload.ErrNoHelpers)}
	}

	if err := d.recordRun(p, runRecord{Boot: d.bootID}); err != nil {
		return nil, fmt.Errorf("record: %w", err)
	}
	if err := d.cg.recreateSingletonCgroup(p); err != nil {
		return nil, err
	}
	controlSocket, err := keeper.Listen(filepath.Join(d.dirs.recordDir(p.spec.ID), leaseKeeperSocket))
	if err != nil {
		return nil, fmt.Errorf("open its keeper's socket: %w", err)
	}
	defer controlSocket.Close()

	r := runRecord{Boot: d.bootID, Spec: p.specHash, Start: startNumber, Nonce: p.nextNonce, Since: time.Now()}
	l := &launchRequest{path: d.cfg.Keeper[0], argv: d.cfg.Keeper, attr: &syscall.ProcAttr{
		Dir: "/", Env: []string{NonceVar + "=" + r.Nonce},
		Files: []uintptr{controlSocket.Fd(), p.out[0].Fd(), p.out[1].Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: true},
	}}
	if p.image == nil { // for a container, the lease keeper process sets up the mounts itself
		l.volumes, l.binds, l.copyDir = p.spec.Volumes, p.spec.Binds, d.dirs.copyDir(p.spec.ID)
	}
	if err := d.fork(plain, l); err != nil {
		if errors.As(err, new(*volumeError)) {
			return nil, &workload.StartError{ID: p.spec.ID, Err: err}
		}
		return nil, fmt.Errorf("execute its keeper %s: %w", d.cfg.Keeper[0], err)
	}

	h, err := d.newHandle(p.spec, startNumber, l.pid, l.pidfd, r)
	if err != nil {
		killAndReap(l.pid)
		return nil, fmt.Errorf("watch its keeper: %w", err)
	}
	h.begun, h.isLeaseKeeper, h.cgroup = r.Since, true, p.cgroupPath()

	p.nextNonce = ""
	r.Pid, r.StartTime = l.pid, h.inst.StartTime
	if err := d.recordRun(p, r); err != nil {
		d.log.Warn("start is not recorded", "copy", p.spec.ID.String(), "error", err)
	}
	if p.neverStarted {
		p.neverStarted = false
		removeSpecsExcept(d.dirs.recordDir(p.spec.ID), p.specHash)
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

// buildSingletonProgram describes the copy's program for the lease keeper process that will run it. It sets GANGLION_TOKEN in the
// environment to the fencing token of the current lease.
func (d *Driver) buildSingletonProgram(p *preparedStart, spec workload.Spec, nonce string) keeper.Program {
	env := append([]string{NonceVar + "=" + nonce}, p.env...)
	for i, kv := range env {
		if strings.HasPrefix(kv, "GANGLION_TOKEN=") {
			env[i] = "GANGLION_TOKEN=" + strconv.FormatUint(spec.Lease.Token, 10)
		}
	}
	prog := keeper.Program{
		Path: p.path, Argv: p.argv, Dir: p.dir, Env: env, Settings: program.DropUnsupportedSettings(spec.Settings),
		Plain: p.user.launcherThreadIndex() == plain, Cgroup: p.cgroupPath(), Attach: p.v1ProcsFiles, FileCapabilities: p.fileCaps,
	}
	if p.image != nil {
		prog.Image, prog.Plain = p.image.plan, true
	} else if p.user != nil {
		prog.User = &keeper.Account{UID: p.user.uid, GID: p.user.gid, Groups: p.user.groups}
	}
	return prog
}

// newSingletonHandle returns the handle for a singleton copy. It starts a goroutine that updates the handle from the status
// reports of the copy's supervising process.
func (d *Driver) newSingletonHandle(s *copyState, leaseKeeper *handle, watch *keeper.Watch, st keeper.Status) workload.Handle {
	l := &singletonHandle{process: leaseKeeper}
	l.Handle = keeper.NewHandle(keeper.HandleConfig{
		Spec: leaseKeeper.inst.Spec, Client: d.leaseKeeperClient(leaseKeeper.inst.Spec.ID), Watch: watch, Process: leaseKeeperProcess{leaseKeeper},
		Began: func(i workload.Instance) { s.latest.Store(&i) }, Explain: leaseKeeper.explainOOM,
	}, st)
	s.latest.Store(new(l.Instance()))
	if !d.goUnlessClosed(l.Run) {
		l.Run() // the driver is closed, so this only closes the handle and returns at once
	}
	return l
}

// killSingletonLeftovers kills whatever is left of a singleton copy after its supervising process has exited. It kills the
// copy's cgroup or, if there is no cgroup, every process with the copy's NonceVar value. It has no timeout.
func (h *handle) killSingletonLeftovers() {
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
	if err := killByCgroupOrNonce(ctx, h.cgroup, h.runNonce); err != nil {
		h.driver.log.Warn("kill the orphans of a keeper", "copy", h.inst.Spec.ID.String(), "error", err)
	}
}

func killByCgroupOrNonce(ctx context.Context, cgroupPath, nonce string) error {
	if cgroupPath == "" {
		return killOrphans(ctx, []string{nonce})
	}
	cg, err := program.OpenCgroup(cgroupPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer cg.Close()
	return (&processSet{cg: cg}).killAndWait(ctx)
}

// killOrphanedSingleton kills the leftover processes of a singleton copy whose supervising process died while the agent
// was down. It does nothing for other copies.
func (a *copyAdopter) killOrphanedSingleton(ctx context.Context, id workload.CopyID, r runRecord) error {
	s, err := readSpec(a.d.dirs.recordDir(id), r.Spec)
	if err != nil || s.Spec.Lease == nil || r.Nonce == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, keeperStartTimeout)
	defer cancel()
	return killByCgroupOrNonce(ctx, s.Cgroup, r.Nonce)
}

// adoptSingletonCopy reconnects to the process that supervises a singleton copy, and reports whether it succeeded. If that process
// does not answer or no longer runs a copy, the agent could not renew the copy's lease. It is then killed, along with all of
// the copy's processes.
func (a *copyAdopter) adoptSingletonCopy(id workload.CopyID, h *handle, s specRecord, r runRecord) bool {
	h.isLeaseKeeper, h.cgroup = true, s.Cgroup
	ctx, cancel := context.WithTimeout(context.Background(), keeperAnswerTimeout)
	defer cancel()
	watch, err := a.d.leaseKeeperClient(id).Watch(ctx)
	if err == nil && watch.InitialStatus().IsSupervisingCopy() {
		a.leaseKeeperWatches[id], a.byID[id], a.runs[id] = watch, h, r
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
	if err := killByCgroupOrNonce(end, s.Cgroup, h.runNonce); err != nil {
		a.d.log.Warn("kill the orphans of a keeper", "copy", id.String(), "error", err)
	}
	return false
}
