//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Attach implements workload.Attacher. The command runs in a separate unit, as a health check does. That unit has its
// own resource limits, which equal the copy's.
func (d *Driver) Attach(ctx context.Context, spec workload.Spec, c workload.Command) (workload.Exit, error) {
	s, err := d.getOrCreateCopyState(spec.ID)
	if err != nil {
		return workload.Exit{}, err
	}
	if len(c.Argv) == 0 {
		return workload.Exit{}, &workload.StartError{ID: spec.ID, Err: errors.New("the command is empty")}
	}

	spec.SelfHeal, spec.Once, spec.MayEnd = false, false, false // the command's unit must not inherit these
	if c.Term != "" {
		if spec.Env = maps.Clone(spec.Env); spec.Env == nil {
			spec.Env = map[string]string{}
		}
		spec.Env["TERM"] = c.Term
	}

	p, err := d.prepareCommand(ctx, spec, c.Argv, false)
	if err != nil {
		return workload.Exit{}, err
	}
	if p.image != nil {
		p.image.terminal = c.Terminal
	}

	result, svc, err := d.runCommandInSeparateUnit(ctx, s, p, slices.Concat(limitProps(spec), streamProps(c), terminalProps(spec, c.Terminal))...)
	switch {
	case err != nil:
		return workload.Exit{}, err
	case result != "done" && svc.setupFailed():
		return workload.Exit{}, explainSetupFailure(p, svc.status)
	case svc.code == 0:
		return workload.Exit{}, fmt.Errorf("run a command in %s: the command did not run: systemd says %q", spec.ID, result)
	case svc.code == cldExited:
		return workload.Exit{Known: true, Code: int(svc.status)}, nil
	}
	return workload.Exit{Known: true, Signal: syscall.Signal(svc.status)}, nil
}

// streamProps connects the standard streams of a command's unit. PID 1 reopens a
// terminal by its path, to make it the controlling terminal.
func streamProps(c workload.Command) []property {
	if c.Terminal == "" {
		return []property{
			prop("StandardInputFileDescriptor", dbus.UnixFD(c.Stdin.Fd())),
			prop("StandardOutputFileDescriptor", dbus.UnixFD(c.Stdout.Fd())),
			prop("StandardErrorFileDescriptor", dbus.UnixFD(c.Stderr.Fd())),
		}
	}
	return []property{
		prop("TTYPath", c.Terminal),
		prop("StandardInput", "tty"), prop("StandardOutput", "tty"), prop("StandardError", "tty"),
	}
}
