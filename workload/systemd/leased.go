//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/container"
	"github.com/ganglion-mesh/ganglion/workload/keeper"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// Timeouts for a new keeper to start its copy, and for an adopted keeper to answer. They are long enough for an
// overloaded machine, because killing a keeper also kills its copy.
const (
	keeperStartTimeout  = 10 * time.Second
	keeperAnswerTimeout = 5 * time.Second
)

// keeperGrace is the grace period of a copy when PID 1 stops the copy's keeper.
const keeperGrace = unitStopTime - 5*time.Second

// keeperCaps are the capabilities of a keeper, which PID 1 starts as the copy's user. They let it become root, and start
// and kill the copy as the original user.
const keeperCaps = 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID | 1<<unix.CAP_SETPCAP | 1<<unix.CAP_KILL | 1<<unix.CAP_SYS_NICE

// keeperKillMode is the KillMode= of units whose main process is a keeper. It identifies such a unit, unless the unit is a
// container launcher's (see launcherType), which may have the same mode.
const keeperKillMode = "mixed"

// keeperProps returns the copy's properties with a keeper as the main process. PID 1
// starts the keeper in the copy's sandbox, and kills the rest of the unit when the
// keeper ends (KillMode=mixed). Stopping the unit signals only the keeper, which
// signals the copy.
func keeperProps(props []property, argv []string, spec workload.Spec, orders *os.File) []property {
	changed := []property{
		prop("ExecStart", []execStart{execStartFor(argv[0], argv, workload.Spec{})}),
		prop("StandardInputFileDescriptor", dbus.UnixFD(orders.Fd())),
		prop("KillMode", keeperKillMode),
		prop("Restart", restartNo),
		prop("OOMPolicy", "continue"), // the keeper restarts the copy after an OOM kill
	}
	if spec.Container != nil {
		changed = append(changed, prop("Type", "exec"))
	} else if spec.User != "root" && spec.User != "0" {
		caps := keeperCaps | capabilities(spec.Settings)
		changed = append(changed, prop("AmbientCapabilities", caps), prop("CapabilityBoundingSet", caps))
	}

	kept := slices.DeleteFunc(slices.Clone(props), func(p property) bool {
		return slices.ContainsFunc(changed, func(c property) bool { return c.Name == p.Name })
	})
	return append(kept, changed...)
}

// startUnderKeeper starts a unit whose process is a keeper, and has the keeper start
// the copy. The caller holds the slot's lock.
func (d *Driver) startUnderKeeper(ctx context.Context, s *copySlot, spec workload.Spec, n int) (workload.Handle, error) {
	if len(d.cfg.Keeper) == 0 {
		return nil, &workload.StartError{ID: spec.ID, Err: fmt.Errorf("a singleton needs a keeper: %w", workload.ErrNoHelpers)}
	}
	if err := keeper.MayStart(*spec.Lease); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}

	p, unit := s.prep, d.unitName(spec)
	if err := d.dirs.writeRecord(unit, unitRecord{Spec: spec, Start: n}); err != nil {
		d.dirs.removeUnitFiles(unit)
		return nil, fmt.Errorf("record start of %s: %w", spec.ID, err)
	}
	orders, err := keeper.Listen(d.dirs.keeperSocket(unit))
	if err != nil {
		d.dirs.removeUnitFiles(unit)
		return nil, fmt.Errorf("start %s: open its keeper's socket: %w", spec.ID, err)
	}
	defer orders.Close()

	props := append(keeperProps(p.props, d.cfg.Keeper, spec, orders), prop("Description", unitDescription(spec, n)))
	spec.SelfHeal = false // the keeper restarts the copy, so PID 1 must not
	h, err := d.startUnit(ctx, s, unit, spec, n, props)
	if err != nil {
		return nil, err
	}
	orders.Close() // close the agent's descriptor, so that connections fail if the keeper exits

	ctx, cancel := context.WithTimeout(ctx, keeperStartTimeout)
	defer cancel()
	watch, st, err := d.keeperClient(unit).Begin(ctx, d.keeperProgram(p, spec), spec.LeaseNow, n)
	if err == nil {
		s.setCurrentUnit(h)
		s.chownOutput(d, st.Pid)
		return d.followKeeper(h, spec, watch, st), nil
	}

	d.abandonStart(ctx, s, h)
	var exec *keeper.StartError
	if errors.As(err, &exec) && p.image != nil {
		return nil, container.Explain(spec.ID, exec)
	}
	if exec != nil {
		return nil, program.Attempt{ID: spec.ID, Path: p.path, Dir: p.dir, Who: "the copy's user"}.Explain(exec.Errno)
	}
	return nil, fmt.Errorf("start %s: %w", spec.ID, err)
}

func (d *Driver) keeperClient(unit string) *keeper.Client {
	return keeper.NewClient(d.dirs.keeperSocket(unit))
}

// keeperProgram returns the program for a keeper to run. Its environment bypasses PID 1, so it needs no file.
func (d *Driver) keeperProgram(p *preparedStart, spec workload.Spec) keeper.Program {
	if c := p.image; c != nil {
		return keeper.Program{Image: c.plan, Argv: spec.RevealAll(c.argv), Env: c.environ(d, spec), Plain: true, Grace: keeperGrace}
	}
	env := slices.DeleteFunc(spec.WithSecretEnviron(d.environ(spec, p.login, 0)), func(kv string) bool { return kv == "GANGLION_START=0" })
	return keeper.Program{
		Path: p.path, Argv: spec.RevealAll(spec.Command), Dir: p.dir, Env: env, Settings: program.Granted(spec.Settings),
		Plain: spec.User == "root" || spec.User == "0", Grace: keeperGrace,
	}
}

// followKeeper returns the handle of a copy whose keeper is the main process of h's unit.
func (d *Driver) followKeeper(h *handle, spec workload.Spec, watch *keeper.Watch, st keeper.Status) workload.Handle {
	k := keeper.NewHandle(keeper.HandleConfig{
		Spec: spec, Client: d.keeperClient(h.unit), Watch: watch, Process: keeperUnit{h},
		Began: func(i workload.Instance) { h.keeperInstance.Store(&i) },
		Explain: func(e workload.Exit, pid int) workload.Exit { // the keeper shares the copy's memory limit, so either may be the OOM victim
			return d.oomLog.Explain(e, h.unit, spec.Memory, pid, h.Instance().Pid)
		},
	}, st)
	h.keeperInstance.Store(new(k.Instance()))

	d.mu.Lock()
	closed := d.closed
	if !closed {
		d.wg.Go(k.Run)
	}
	d.mu.Unlock()
	if closed {
		h.release()
		k.Run()
	}
	return &leasedHandle{Handle: k, unit: h}
}

// copyInstance returns the instance of the copy itself. It differs from h.Instance if the unit's main process is a keeper.
func (h *handle) copyInstance() workload.Instance {
	if i := h.keeperInstance.Load(); i != nil {
		return *i
	}
	return h.Instance()
}

// keeperUnit implements keeper.Process for the unit of a keeper.
type keeperUnit struct{ *handle }

func (u keeperUnit) Ended() <-chan struct{} { return u.ended }

func (u keeperUnit) Released() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.released
}

func (u keeperUnit) End(ctx context.Context) error { return u.stop(ctx, unix.SIGKILL, 0) }

// adoptKeeper makes the handle of an adopted unit whose process is a keeper. If
// the keeper has no copy or does not answer, it kills the whole unit and returns
// nil.
func (d *Driver) adoptKeeper(ctx context.Context, h *handle) (workload.Handle, error) {
	ask, cancel := context.WithTimeout(ctx, keeperAnswerTimeout)
	defer cancel()
	watch, err := d.keeperClient(h.unit).Watch(ask)
	if err == nil && watch.First().Keeps() {
		return d.followKeeper(h, h.spec, watch, watch.First()), nil
	}
	if err == nil {
		watch.Close()
	}

	d.log.Warn("killing a keeper that has no copy or does not answer", "unit", h.unit, "error", err)
	end, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	return nil, h.stop(end, unix.SIGKILL, 0)
}
