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

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// Limits of a check.
const (
	outputBytes = 4 << 10
	drainFor    = 100 * time.Millisecond // for output that is in the pipe when the command has ended
	endFor      = 5 * time.Second        // for the kill of a command that is over its time
)

// Exec implements workload.Driver. The command has a session, a mark and, where
// there are cgroups, a group of its own, so that it can be killed apart from the
// copy. The copy's limits do not hold for it.
func (d *Driver) Exec(ctx context.Context, spec workload.Spec, argv []string) ([]byte, error) {
	p, err := d.prepareCheck(spec, argv)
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
	h, err := d.startCheck(ctx, p, p.attr)
	w.Close()
	if err != nil {
		return nil, err
	}
	out := make(chan []byte, 1)
	if !d.spawn(func() { out <- readCapped(r) }) {
		r.Close()
		out <- nil
	}
	err = h.outcome(ctx)
	_ = r.SetReadDeadline(time.Now().Add(drainFor))
	return <-out, err
}

func (d *Driver) prepareCheck(spec workload.Spec, argv []string) (*prepared, error) {
	if len(argv) == 0 {
		return nil, &workload.StartError{ID: spec.ID, Err: errors.New("the check's command is empty")}
	}
	p := &prepared{spec: spec}
	var err error
	if spec.Container != nil {
		err = prepareImage(d, p)
		p.argv = spec.RevealAll(argv)
	} else if p.user, err = d.account(spec); err == nil {
		p.spec.Command, p.dir, p.env = argv, program.WorkDir(spec, d.dirs.copyDir(spec.ID)), d.environ(spec)
		err = p.resolve(d.dirs.copyDir(spec.ID))
	}
	if err != nil {
		return nil, err
	}
	if d.cg.v2 == "" {
		return p, nil
	}
	if p.cg, err = program.MakeCgroup(filepath.Join(d.cg.v2, d.checkName(spec.ID))); err != nil {
		return nil, fmt.Errorf("check %s: %w", spec.ID, err)
	}
	return p, nil
}

// checkName returns a unique name for the group of a command beside a copy.
func (d *Driver) checkName(id workload.CopyID) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.checks++
	return copyName(id) + checkInfix + strconv.FormatUint(d.checks, 10)
}

// startCheck starts a command beside a copy, as attr says. The caller must call its end.
func (d *Driver) startCheck(ctx context.Context, p *prepared, attr func(*os.File, int, string) *syscall.ProcAttr) (*handle, error) {
	s, err := d.slot(p.spec.ID)
	if err != nil {
		return nil, err
	}
	launched, leave, err := s.gate.Admit(ctx)
	if err != nil {
		return nil, err
	}
	n, r := 0, run{Nonce: d.newMark(markOfCheck)}
	if first := s.first.Load(); first != nil {
		n = first.Start
	}
	l := p.launch(attr(d.null, n, r.Nonce), d.dirs.copyDir(p.spec.ID))
	if err := p.forkBeside(d, s, l); err != nil {
		leave()
		return nil, p.explain(err)
	}
	h, err := d.newHandle(p.spec, n, l.pid, l.pidfd, r)
	if err != nil {
		abandon(l.pid)
		leave()
		return nil, fmt.Errorf("check %s: %w", p.spec.ID, err)
	}
	h.begun, h.check = time.Now(), true
	h.group.cg, h.leave = p.cg, leave
	launched(h.part())
	d.resetOOMScore(l.pid)
	h.watch()
	return h, nil
}

// outcome waits for a check to end and ends it when ctx does.
func (h *handle) outcome(ctx context.Context) error {
	e, err := h.end(ctx)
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

// end waits for the end of a command beside a copy, and kills all of it when ctx ends.
func (h *handle) end(ctx context.Context) (workload.Exit, error) {
	defer h.leave()
	select {
	case e, ok := <-h.exited:
		if !ok {
			return e, ErrClosed
		}
		return e, nil
	case <-ctx.Done():
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), endFor)
		defer cancel()
		return workload.Exit{}, errors.Join(context.Cause(ctx), h.Stop(end, syscall.SIGKILL, 0))
	}
}

// readCapped reads to the end and keeps the first bytes, so that a command that
// prints much is cut and not blocked.
func readCapped(r io.Reader) []byte {
	b, _ := io.ReadAll(io.LimitReader(r, outputBytes))
	_, _ = io.Copy(io.Discard, r)
	return b
}

// checkInfix distinguishes the name of a check's group from a copy's.
const checkInfix = ".check"

// endChecks ends the checks that an earlier agent process left running.
func (c *cgroups) endChecks() {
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
