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

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
)

const (
	maxOutputBytes  = 4 << 10
	drainTimeout    = 100 * time.Millisecond // how long to keep reading the output pipe after the command has ended
	maxCheckRuntime = 10 * time.Minute       // PID 1 ends a check after this time, in case the agent has died
)

// Exec implements workload.Driver. The command runs in its own unit, with the
// copy's user and directories, and PID 1 ends it on request. The copy's limits do
// not apply.
func (d *Driver) Exec(ctx context.Context, spec workload.Spec, argv []string) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s, err := d.getOrCreateCopyState(spec.ID)
	if err != nil {
		return nil, err
	}
	if len(argv) == 0 {
		return nil, &workload.StartError{ID: spec.ID, Err: errors.New("the check's command is empty")}
	}

	spec.SelfHeal, spec.Once, spec.MayEnd = false, false, false // the check's unit must not inherit these
	p, err := d.prepareCommand(ctx, spec, argv, false)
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

	err = d.runCheck(ctx, s, p, w)
	_ = r.SetReadDeadline(time.Now().Add(drainTimeout))
	return <-out, err
}

// runCheck runs a health check in its own unit and waits for its end. It closes w, which receives the check's output.
func (d *Driver) runCheck(ctx context.Context, s *copyState, p *preparedStart, w *os.File) error {
	defer w.Close()
	fd := dbus.UnixFD(w.Fd())
	result, svc, err := d.runCommandInSeparateUnit(ctx, s, p, prop("RuntimeMaxUSec", usec(maxCheckRuntime)),
		prop("StandardOutputFileDescriptor", fd), prop("StandardErrorFileDescriptor", fd))
	if err != nil {
		return err
	}
	return healthCheckError(p, result, svc)
}

// runCommandInSeparateUnit runs a command next to a copy, in a separate unit, until the command exits or ctx ends.
func (d *Driver) runCommandInSeparateUnit(
	ctx context.Context, s *copyState, p *preparedStart, extraProps ...property,
) (result string, svc serviceState, err error) {
	launched, leave, err := s.pauseLock.WaitToRunCommand(ctx)
	if err != nil {
		return "", svc, checkAbortedError(ctx, err)
	}
	defer leave()

	unit := checkPrefix + d.tag + nonce() + unitSuffix
	first, props := d.healthCheckUnitProps(s, p)
	if p.image != nil && first.Pid == 0 {
		return "", svc, container.WrapStartError(p.spec.ID, container.ErrNotRunning)
	}

	defer d.dirs.removeUnitFiles(unit)
	files, err := p.writeUnitFiles(d, unit, first.Start, first)
	if err != nil {
		return "", svc, fmt.Errorf("check %s: %w", p.spec.ID, err)
	}

	running := unit
	if h := s.runningUnit(); h != nil {
		running = h.unit
	}
	binds, err := bindProps(unit, running, p.spec)
	if err == nil {
		err = keepNamespacesRestricted(unit, p.spec)
	}
	if err != nil {
		return "", svc, err
	}
	props = slices.Concat(props, extraProps, files, binds)

	commandUnit := newOneShotUnit(d.bus, unit)
	commandUnit.jobDoneHook = func() { launched(pauses.ProcessSet{Group: unit}) } // resolveUnitCgroups later replaces the unit name by its cgroup directory
	if result, svc, err = commandUnit.run(ctx, props); err != nil {
		return "", svc, errors.Join(checkAbortedError(ctx, err), d.bus.endUnitIgnoringCancel(ctx, unit))
	}
	if err := d.bus.endUnitIgnoringCancel(ctx, unit); err != nil {
		d.log.Warn("the unit of an ended command stays loaded", "unit", unit, "error", err)
	}
	return result, svc, p.launcherError(unit)
}

func checkAbortedError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return fmt.Errorf("the check was ended: %w", err)
}

// healthCheckUnitProps returns the systemd properties for running a health check in a unit of its own. The caller must add
// those that name generated files, such as the environment file. The first result describes the copy's running process; its
// Pid is 0 if there is none.
func (d *Driver) healthCheckUnitProps(s *copyState, p *preparedStart) (running workload.Instance, props []property) {
	running.Start = 1
	props = append(append(p.props, unitRetentionProps(true)...), prop("Description", "ganglion check of "+p.spec.ID.String()),
		prop("Restart", restartNo), prop("TimeoutStopUSec", usec(time.Second)))
	if h := s.runningUnit(); h != nil {
		running = h.appInstance()
		props = append(props, prop("JoinsNamespaceOf", []string{h.unit})) // the check shares the copy's private /tmp
		props = append(props, joinRuntimeDirProps(p.spec)...)
	}
	return running, props
}

// runningUnit returns the handle of the copy's current systemd unit, or nil. It takes no lock, so it does not wait for a
// Start in progress.
func (s *copyState) runningUnit() *handle { return s.current.Load() }

func healthCheckError(p *preparedStart, result string, svc serviceState) error {
	switch {
	case result != "done" && svc.setupFailed():
		return explainSetupFailure(p, svc.status)
	case svc.code == cldExited && svc.status == 0:
		return nil
	case svc.code == cldExited:
		return fmt.Errorf("the check exited with status %d", svc.status)
	case svc.code == 0:
		return fmt.Errorf("the check did not run: systemd says %q", result)
	}
	return fmt.Errorf("the check was ended by %s", syscall.Signal(svc.status))
}

// readCapped reads r to the end and returns the first maxOutputBytes, so that a command with much output is not blocked.
func readCapped(r io.Reader) []byte {
	b, _ := io.ReadAll(io.LimitReader(r, maxOutputBytes))
	_, _ = io.Copy(io.Discard, r)
	return b
}

// endLeftoverCheckUnits ends and unloads the checks that an earlier agent process left.
func (d *Driver) endLeftoverCheckUnits(ctx context.Context) {
	units, err := d.bus.listUnits(ctx, checkPrefix+d.tag+"*"+unitSuffix)
	for _, u := range units {
		ctx, cancel := context.WithTimeout(ctx, time.Second) // a process that hangs in the kernel must not hold up the agent
		err = errors.Join(err, d.bus.endUnit(ctx, u.Name))
		cancel()
	}
	if err != nil {
		d.log.Debug("end checks of an earlier agent process", "error", err)
	}
}
