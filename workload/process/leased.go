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

// ordersFile is the socket of a copy's keeper, beside the copy's records.
const ordersFile = "keeper"

// Timeouts for a new keeper to start, and for an adopted one to answer. They allow
// for a starved machine, because the copy ends with its keeper.
const (
	keeperStart  = 10 * time.Second
	keeperAnswer = 5 * time.Second
)

func (d *Driver) keeperClient(id workload.CopyID) *keeper.Client {
	return keeper.NewClient(filepath.Join(d.dirs.recordDir(id), ordersFile))
}

// leased is a copy under a keeper. The driver records, marks and watches the
// keeper's process.
type leased struct {
	*keeper.Handle
	process *handle
}

// Stop implements workload.Handle.
func (l *leased) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	defer l.process.driver.interruptPause(l.process.inst.Spec.ID, pauses.ErrStopped)()
	err := l.Handle.Stop(ctx, sig, grace)
	if err == nil {
		l.process.driver.disarm(l.process)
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
	_ = p.control(func(fd int) error { return unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) })
	select {
	case <-p.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startLeased starts a keeper, records it and has it start the copy. The caller
// holds the slot's lock.
func (d *Driver) startLeased(ctx context.Context, s *slot, spec workload.Spec, n int) (workload.Handle, error) {
	p := s.prep
	if err := keeper.MayStart(*spec.Lease); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}
	if p.image != nil {
		defer p.image.plan.RemoveEarlier()
		if err := p.image.prepareDirs(); err != nil {
			return nil, p.explain(err)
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
	ctx, cancel := context.WithTimeout(ctx, keeperStart)
	defer cancel()
	watch, st, err := d.keeperClient(spec.ID).Begin(ctx, d.program(p, spec, h.mark), spec.LeaseNow, n)
	if err == nil {
		return d.follow(s, h, watch, st), nil
	}
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), keeperStart)
	defer cancel()
	if e := (keeperProcess{h}).End(end); e != nil {
		d.log.Warn("end a keeper that could not start its copy", "copy", spec.ID.String(), "error", e)
	}
	var exec *keeper.StartError
	if errors.As(err, &exec) {
		if p.image != nil {
			return nil, p.explain(exec)
		}
		return nil, p.explain(exec.Errno)
	}
	return nil, fmt.Errorf("start %s: %w", spec.ID, err)
}

// startKeeper starts and records a keeper without a copy. The keeper exits by
// itself if no request comes.
func (d *Driver) startKeeper(p *prepared, n int) (*handle, error) {
	if len(d.cfg.Keeper) == 0 {
		return nil, &workload.StartError{ID: p.spec.ID, Err: fmt.Errorf("a singleton needs a keeper: %w", workload.ErrNoHelpers)}
	}
	if err := d.arm(p, run{Boot: d.boot}); err != nil {
		return nil, fmt.Errorf("record: %w", err)
	}
	if err := d.cg.remakeGroup(p); err != nil {
		return nil, err
	}
	orders, err := keeper.Listen(filepath.Join(d.dirs.recordDir(p.spec.ID), ordersFile))
	if err != nil {
		return nil, fmt.Errorf("open its keeper's socket: %w", err)
	}
	defer orders.Close()
	r := run{Boot: d.boot, Spec: p.hash, Start: n, Nonce: p.next, Since: time.Now()}
	l := &launch{path: d.cfg.Keeper[0], argv: d.cfg.Keeper, attr: &syscall.ProcAttr{
		Dir: "/", Env: []string{NonceVar + "=" + r.Nonce},
		Files: []uintptr{orders.Fd(), p.out[0].Fd(), p.out[1].Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: true},
	}}
	if p.image == nil { // else the keeper mounts them
		l.volumes, l.binds, l.own = p.spec.Volumes, p.spec.Binds, d.dirs.copyDir(p.spec.ID)
	}
	if err := d.fork(plain, l); err != nil {
		if errors.As(err, new(*volumeError)) {
			return nil, &workload.StartError{ID: p.spec.ID, Err: err}
		}
		return nil, fmt.Errorf("execute its keeper %s: %w", d.cfg.Keeper[0], err)
	}
	h, err := d.newHandle(p.spec, n, l.pid, l.pidfd, r)
	if err != nil {
		abandon(l.pid)
		return nil, fmt.Errorf("watch its keeper: %w", err)
	}
	h.begun, h.isKeeper, h.cgroup = r.Since, true, p.groupPath()
	p.next = ""
	r.Pid, r.StartTime = l.pid, h.inst.StartTime
	if err := d.arm(p, r); err != nil {
		d.log.Warn("start is not recorded", "copy", p.spec.ID.String(), "error", err)
	}
	if p.fresh {
		p.fresh = false
		dropSpecs(d.dirs.recordDir(p.spec.ID), p.hash)
	}
	h.watch()
	return h, nil
}

func (p *prepared) groupPath() string {
	if p.cg == nil {
		return ""
	}
	return p.cg.Path
}

// program returns the program for a keeper to run. The environment has the token
// of this start's lease.
func (d *Driver) program(p *prepared, spec workload.Spec, mark string) keeper.Program {
	env := append([]string{NonceVar + "=" + mark}, p.env...)
	for i, kv := range env {
		if strings.HasPrefix(kv, "GANGLION_TOKEN=") {
			env[i] = "GANGLION_TOKEN=" + strconv.FormatUint(spec.Lease.Token, 10)
		}
	}
	order := keeper.Program{
		Path: p.path, Argv: p.argv, Dir: p.dir, Env: env, Settings: program.Granted(spec.Settings),
		Plain: p.user.kind() == plain, Cgroup: p.groupPath(), Attach: p.attach,
	}
	if p.image != nil {
		order.Image, order.Plain = p.image.plan, true
	} else if p.user != nil {
		order.User = &keeper.Account{UID: p.user.uid, GID: p.user.gid, Groups: p.user.groups}
	}
	return order
}

// follow makes the handle of a copy whose keeper is h.
func (d *Driver) follow(s *slot, h *handle, watch *keeper.Watch, st keeper.Status) workload.Handle {
	l := &leased{process: h}
	l.Handle = keeper.NewHandle(keeper.HandleConfig{
		Spec: h.inst.Spec, Client: d.keeperClient(h.inst.Spec.ID), Watch: watch, Process: keeperProcess{h},
		Began: func(i workload.Instance) { s.first.Store(&i) }, Explain: h.explain,
	}, st)
	s.first.Store(new(l.Instance()))
	if !d.spawn(l.Run) {
		l.Run() // returns at once: the closed driver has released the keeper
	}
	return l
}

// clearAfterKeeper kills the rest of a copy whose keeper has ended, however long that
// takes: all processes in its cgroup or, without one, all with its mark.
func (h *handle) clearAfterKeeper() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan struct{})
	defer close(done)
	if !h.driver.spawn(func() {
		select {
		case <-h.driver.closing:
			cancel()
		case <-done:
		}
	}) {
		return // Adopt of the next agent process does it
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
	return (&group{cg: cg}).end(ctx)
}

// clearDeadKeeper kills the orphans of a recorded keeper that has ended.
func (a *adoption) clearDeadKeeper(ctx context.Context, id workload.CopyID, r run) error {
	s, err := readSpec(a.d.dirs.recordDir(id), r.Spec)
	if err != nil || s.Spec.Lease == nil || r.Nonce == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, keeperStart)
	defer cancel()
	return killKeeperOrphans(ctx, s.Cgroup, r.Nonce)
}

// takeKeeper adopts a running keeper. A keeper that has no copy or does not answer
// is killed with all its processes, because its lease cannot be extended.
func (a *adoption) takeKeeper(id workload.CopyID, h *handle, s started, r run) bool {
	h.isKeeper, h.cgroup = true, s.Cgroup
	ctx, cancel := context.WithTimeout(context.Background(), keeperAnswer)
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
	_ = h.control(func(fd int) error { return unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) })
	h.pidfd.Close()
	end, cancel := context.WithTimeout(context.Background(), keeperStart)
	defer cancel()
	if err := killKeeperOrphans(end, s.Cgroup, h.mark); err != nil {
		a.d.log.Warn("kill the orphans of a keeper", "copy", id.String(), "error", err)
	}
	return false
}
