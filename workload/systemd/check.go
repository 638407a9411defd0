//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/container"
	"github.com/ganglion-mesh/ganglion/workload/pauses"
)

const (
	outputBytes = 4 << 10
	drainFor    = 100 * time.Millisecond // for output that is in the pipe when the command has ended
	checkLimit  = 10 * time.Minute       // a check whose agent has died ends by itself
)

// Exec implements workload.Driver. The command runs in its own unit, with the
// copy's user and directories, and PID 1 ends it on request. The copy's limits do
// not apply.
func (d *Driver) Exec(ctx context.Context, spec workload.Spec, argv []string) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s, err := d.slot(spec.ID)
	if err != nil {
		return nil, err
	}
	if len(argv) == 0 {
		return nil, &workload.StartError{ID: spec.ID, Err: errors.New("the check's command is empty")}
	}
	spec.SelfHeal, spec.Once, spec.MayEnd = false, false, false // of the check's unit
	p, err := d.prepareCommand(ctx, spec, argv)
	if err != nil {
		return nil, err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("check %s: %w", spec.ID, err)
	}
	defer r.Close()
	out := make(chan []byte, 1)
	go func() { out <- readCapped(r) }()
	err = d.check(ctx, s, p, w)
	_ = r.SetReadDeadline(time.Now().Add(drainFor))
	return <-out, err
}

// check runs the unit and waits for its end. It closes w.
func (d *Driver) check(ctx context.Context, s *slot, p *prepared, w *os.File) error {
	defer w.Close()
	fd := dbus.UnixFD(w.Fd())
	result, svc, err := d.runBeside(ctx, s, p, prop("RuntimeMaxUSec", usec(checkLimit)),
		prop("StandardOutputFileDescriptor", fd), prop("StandardErrorFileDescriptor", fd))
	if err != nil {
		return err
	}
	return checkOutcome(p, result, svc)
}

// runBeside runs a command beside a copy, in a unit of its own, until it ends or ctx does.
func (d *Driver) runBeside(ctx context.Context, s *slot, p *prepared, more ...property) (result string, svc service, err error) {
	launched, leave, err := s.gate.Admit(ctx)
	if err != nil {
		return "", svc, checkEnded(ctx, err)
	}
	defer leave()
	unit := checkPrefix + d.tag + nonce() + unitSuffix
	first, props := d.checkProps(s, p)
	if p.image != nil && first.Pid == 0 {
		return "", svc, container.Explain(p.spec.ID, container.ErrNotRunning)
	}
	defer d.dirs.forget(unit)
	files, err := p.writeUnitFiles(d, unit, first.Start, first)
	if err != nil {
		return "", svc, fmt.Errorf("check %s: %w", p.spec.ID, err)
	}
	running := unit
	if h := s.running(); h != nil {
		running = h.unit
	}
	binds, err := bindProps(unit, running, p.spec)
	if err != nil {
		return "", svc, err
	}
	props = slices.Concat(props, more, files, binds)
	kept := newKeptUnit(d.bus, unit)
	kept.started = func() { launched(pauses.Part{Group: unit}) } // see findGroups
	if result, svc, err = kept.run(ctx, props); err != nil {
		return "", svc, errors.Join(checkEnded(ctx, err), d.bus.undo(ctx, unit))
	}
	if err := d.bus.undo(ctx, unit); err != nil {
		d.log.Warn("the unit of an ended command stays loaded", "unit", unit, "error", err)
	}
	return result, svc, p.fault(unit)
}

func checkEnded(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return fmt.Errorf("the check was ended: %w", err)
}

// checkProps returns the instance that a check runs beside, and the properties of its
// unit other than files.
func (d *Driver) checkProps(s *slot, p *prepared) (first workload.Instance, props []property) {
	first.Start = 1
	props = append(append(p.props, retention(true)...), prop("Description", "ganglion check of "+p.spec.ID.String()),
		prop("Restart", restartNo), prop("TimeoutStopUSec", usec(time.Second)))
	if h := s.running(); h != nil {
		first = h.first()
		props = append(props, prop("JoinsNamespaceOf", []string{h.unit})) // the same private /tmp
		props = append(props, joinRuntimeDir(p.spec)...)
	}
	return first, props
}

// running returns the slot's unit without waiting for a Start in progress.
func (s *slot) running() *handle { return s.current.Load() }

func checkOutcome(p *prepared, result string, svc service) error {
	switch {
	case result != "done" && svc.setupFailed():
		return explain(p, svc.status)
	case svc.code == cldExited && svc.status == 0:
		return nil
	case svc.code == cldExited:
		return fmt.Errorf("the check exited with status %d", svc.status)
	case svc.code == 0:
		return fmt.Errorf("the check did not run: systemd says %q", result)
	}
	return fmt.Errorf("the check was ended by %s", syscall.Signal(svc.status))
}

// readCapped reads to the end and keeps the first bytes, so that a command that
// prints much is cut and not blocked.
func readCapped(r io.Reader) []byte {
	b, _ := io.ReadAll(io.LimitReader(r, outputBytes))
	_, _ = io.Copy(io.Discard, r)
	return b
}

// endChecks ends and unloads the checks that an earlier agent process left.
func (d *Driver) endChecks(ctx context.Context) {
	units, err := d.bus.list(ctx, checkPrefix+d.tag+"*"+unitSuffix)
	for _, u := range units {
		ctx, cancel := context.WithTimeout(ctx, time.Second) // a process that hangs in the kernel must not hold up the agent
		err = errors.Join(err, d.bus.endUnit(ctx, u.Name))
		cancel()
	}
	if err != nil {
		d.log.Debug("end checks of an earlier agent process", "error", err)
	}
}
