//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Limits of a health check.
const (
	maxOutputBytes   = 4 << 10
	drainTimeout     = 100 * time.Millisecond // how long to keep reading the output pipe after the command has ended
	checkKillTimeout = 5 * time.Second        // how long to wait for the end of a command that was killed after its timeout
)

// Exec implements workload.Driver. The command gets its own session, its own NonceVar value and, if available, its own
// cgroup. Killing the command therefore never affects the copy. The copy's resource limits do not apply to it.
func (d *Driver) Exec(ctx context.Context, spec workload.Spec, argv []string) ([]byte, error) {
	p, err := d.prepareCheck(ctx, spec, argv)
	if err != nil {
		return nil, err
	}
	defer p.cg.Remove()

	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("check %s: %w", spec.ID, err)
	}
	defer r.Close()
	p.out = [2]*os.File{w, w}
	h, err := d.startCheck(ctx, p, p.procAttr)
	w.Close()
	if err != nil {
		return nil, err
	}

	out := make(chan []byte, 1)
	if !d.goUnlessClosed(func() { out <- readCapped(r) }) {
		r.Close()
		out <- nil
	}
	err = h.awaitCheckResult(ctx)
	_ = r.SetReadDeadline(time.Now().Add(drainTimeout))
	return <-out, err
}

func (d *Driver) prepareCheck(ctx context.Context, spec workload.Spec, argv []string) (*preparedStart, error) {
	if len(argv) == 0 {
		return nil, &workload.StartError{ID: spec.ID, Err: errors.New("the check's command is empty")}
	}

	p := &preparedStart{spec: spec}
	var err error
	if spec.Container != nil {
		err = prepareImage(d, p)
		p.argv = spec.ExpandSecretsInArgs(argv)
	} else if p.user, err = d.account(ctx, spec); err == nil {
		p.spec.Command, p.dir, p.env = argv, program.WorkDir(spec, d.dirs.copyDir(spec.ID)), d.environ(spec, p.user)
		err = p.resolveCommand(d.dirs.copyDir(spec.ID))
	}
	if err != nil {
		return nil, err
	}

	if d.cg.v2 == "" {
		return p, nil
	}
	if p.cg, err = program.MakeCgroup(filepath.Join(d.cg.v2, d.newCheckCgroupName(spec.ID))); err != nil {
		return nil, fmt.Errorf("check %s: %w", spec.ID, err)
	}
	return p, nil
}

// newCheckCgroupName returns a unique cgroup name for a health check or another command that runs next to a copy.
func (d *Driver) newCheckCgroupName(id workload.CopyID) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.checks++
	return copyName(id) + checkInfix + strconv.FormatUint(d.checks, 10)
}

// startCheck starts a command next to a copy, with the process attributes from attr. The caller must call awaitCommand
// on the handle.
func (d *Driver) startCheck(ctx context.Context, p *preparedStart, attr func(*os.File, int, string) *syscall.ProcAttr) (*handle, error) {
	s, err := d.getOrCreateCopyState(p.spec.ID)
	if err != nil {
		return nil, err
	}
	launched, leave, err := s.pauseLock.WaitToRunCommand(ctx)
	if err != nil {
		return nil, err
	}

	n, r := 0, runRecord{Nonce: d.newProcessNonce(checkNonceSuffix)}
	if first := s.latest.Load(); first != nil {
		n = first.Start
	}
	l := p.newLaunchRequest(attr(d.null, n, r.Nonce), d.dirs.copyDir(p.spec.ID))
	if err := p.forkCommandInCopy(d, s, l); err != nil {
		leave()
		return nil, p.explainStartError(err)
	}

	h, err := d.newHandle(p.spec, n, l.pid, l.pidfd, r)
	if err != nil {
		killAndReap(l.pid)
		leave()
		return nil, fmt.Errorf("check %s: %w", p.spec.ID, err)
	}
	h.begun, h.isCheck = time.Now(), true
	h.group.cg, h.unregisterCommand = p.cg, leave
	launched(h.processesToPause())
	d.resetOOMScore(l.pid)
	h.watch()
	return h, nil
}

// awaitCheckResult waits for a health check to exit, and returns an error unless it succeeded. It kills the check when
// ctx ends.
func (h *handle) awaitCheckResult(ctx context.Context) error {
	e, err := h.awaitCommand(ctx)
	switch {
	case errors.Is(err, ErrClosed):
		return err
	case err != nil:
		return fmt.Errorf("the check was ended: %w", err)
	case !e.Known:
		return errors.New("the check's exit status is unknown")
	case e.Signal != 0:
		return fmt.Errorf("the check was ended by %s", e.Signal)
	case e.Code != 0:
		return fmt.Errorf("the check exited with status %d", e.Code)
	}
	return nil
}

// awaitCommand waits for the exit of a command that runs next to a copy. It kills all of the command's processes when
// ctx ends.
func (h *handle) awaitCommand(ctx context.Context) (workload.Exit, error) {
	defer h.unregisterCommand()
	select {
	case e, ok := <-h.exited:
		if !ok {
			return e, ErrClosed
		}
		return e, nil
	case <-ctx.Done():
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkKillTimeout)
		defer cancel()
		return workload.Exit{}, errors.Join(context.Cause(ctx), h.Stop(end, syscall.SIGKILL, 0))
	}
}

// readCapped reads r to the end and returns the first maxOutputBytes, so that a command with much output is not blocked.
func readCapped(r io.Reader) []byte {
	b, _ := io.ReadAll(io.LimitReader(r, maxOutputBytes))
	_, _ = io.Copy(io.Discard, r)
	return b
}

// checkInfix is part of the name of a health check's cgroup, and distinguishes it from the cgroup of a copy.
const checkInfix = ".check"

// killLeftoverChecks ends the checks that an earlier agent process left running.
func (c *cgroups) killLeftoverChecks() {
	if c.v2 == "" {
		return
	}
	dirs, _ := filepath.Glob(filepath.Join(c.v2, "*"+checkInfix+"*"))
	for _, dir := range dirs {
		if g, err := program.OpenCgroup(dir); err == nil {
			_ = g.KillAll()
			g.Remove() // fails while processes are exiting; the directory is reused or removed later
		}
	}
}
