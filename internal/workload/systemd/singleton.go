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

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/keeper"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Timeouts for the lease keeper, the process that supervises a singleton copy: one for a new process to start the copy, and
// one for an adopted process to answer. They are generous, because on a timeout the process is killed together with its
// copy.
const (
	keeperStartTimeout  = 10 * time.Second
	keeperAnswerTimeout = 5 * time.Second
)

// singletonStopGrace is how long a singleton copy may take to exit when systemd stops its unit. It ends before systemd's own stop
// timeout.
const singletonStopGrace = unitStopTime - 5*time.Second

// leaseKeeperCaps are the capabilities of the process that supervises a singleton copy. systemd starts that process as the copy's
// user. It needs them to switch itself to root, to start the copy unprivileged, and to kill it.
const leaseKeeperCaps = 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID | 1<<unix.CAP_SETPCAP | 1<<unix.CAP_KILL | 1<<unix.CAP_SYS_NICE

// singletonKillMode is the KillMode= of units that run a singleton copy. If a unit's record is lost, the driver recognizes a
// singleton by this value. Container units can have the same value, so check for those first (see launcherType).
const singletonKillMode = "mixed"

// singletonUnitProps adapts a copy's unit properties for a singleton. The unit's main process becomes the lease keeper, which runs
// in the copy's sandbox and starts the copy as its child. With KillMode=mixed, stopping the unit signals only that main
// process, which then stops the copy. When the main process exits, systemd kills all others.
func singletonUnitProps(p *preparedStart, argv []string, spec workload.Spec, controlSocket *os.File) []property {
	changed := []property{
		prop("ExecStart", []execStart{execStartFor(argv[0], argv, workload.Spec{})}),
		prop("StandardInputFileDescriptor", dbus.UnixFD(controlSocket.Fd())),
		prop("KillMode", singletonKillMode),
		prop("Restart", restartNo),
		prop("OOMPolicy", "continue"), // keep the unit up after an OOM kill; its main process restarts the copy
	}
	if spec.Container != nil {
		changed = append(changed, prop("Type", "exec"))
	} else if spec.User != "root" && spec.User != "0" {
		caps := leaseKeeperCaps | capabilities(spec.Settings)
		if spec.Sandbox != nil && spec.Sandbox.ProtectProc != "" {
			caps |= 1 << unix.CAP_SYS_PTRACE // otherwise /proc hides the copy from its keeper
		}
		changed = append(changed, prop("AmbientCapabilities", caps), prop("CapabilityBoundingSet", caps|uint64(p.fileCaps)))
	}

	kept := slices.DeleteFunc(slices.Clone(p.props), func(old property) bool {
		return slices.ContainsFunc(changed, func(c property) bool { return c.Name == old.Name })
	})
	return append(kept, changed...)
}

// startSingletonCopy starts a singleton copy. It first starts a unit that runs a lease keeper, the process that will stop the
// copy when its lease expires. It then asks that process to run the copy. The caller holds s.mu.
func (d *Driver) startSingletonCopy(ctx context.Context, s *copyState, spec workload.Spec, startNumber int) (workload.Handle, error) {
	if len(d.cfg.Keeper) == 0 {
		return nil, &workload.StartError{ID: spec.ID, Err: fmt.Errorf("a singleton needs a keeper: %w", workload.ErrNoHelpers)}
	}
	if err := keeper.MayStart(*spec.Lease); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}

	p, unit := s.prep, d.unitName(spec)
	if err := d.dirs.writeRecord(unit, unitRecord{Spec: spec, Start: startNumber}); err != nil {
		d.dirs.removeUnitFiles(unit)
		return nil, fmt.Errorf("record start of %s: %w", spec.ID, err)
	}
	controlSocket, err := keeper.Listen(d.dirs.leaseKeeperSocketPath(unit))
	if err != nil {
		d.dirs.removeUnitFiles(unit)
		return nil, fmt.Errorf("start %s: open its keeper's socket: %w", spec.ID, err)
	}
	defer controlSocket.Close()

	props := append(singletonUnitProps(p, d.cfg.Keeper, spec, controlSocket), prop("Description", unitDescription(spec, startNumber)))
	spec.SelfHeal = false // disable restarts by systemd; only the process that enforces the lease may restart
	h, err := d.startUnit(ctx, s, unit, spec, startNumber, props)
	if err != nil {
		return nil, err
	}
	// Close our duplicate of the listening socket. If the unit's process dies, requests to it then fail at once instead of
	// hanging.
	controlSocket.Close()

	ctx, cancel := context.WithTimeout(ctx, keeperStartTimeout)
	defer cancel()
	watch, st, err := d.leaseKeeperClient(unit).WatchAndStartCopy(ctx, d.buildSingletonProgram(p, spec), spec.CurrentLease, startNumber)
	if err == nil {
		s.setCurrentUnit(h)
		s.chownOutput(d, st.Pid)
		return d.newSingletonHandle(h, spec, watch, st), nil
	}

	d.abandonStart(ctx, s, h)
	var exec *keeper.StartError
	if errors.As(err, &exec) && p.image != nil {
		return nil, container.WrapStartError(spec.ID, exec)
	}
	if exec != nil {
		return nil, program.FailedStart{ID: spec.ID, Path: p.path, Dir: p.dir, Who: "the copy's user"}.Explain(exec.Errno)
	}
	return nil, fmt.Errorf("start %s: %w", spec.ID, err)
}

func (d *Driver) leaseKeeperClient(unit string) *keeper.Client {
	return keeper.NewClient(d.dirs.leaseKeeperSocketPath(unit))
}

// buildSingletonProgram describes the copy's program for the lease keeper process that will run it. The description includes the
// environment, so the unit needs no EnvironmentFile=.
func (d *Driver) buildSingletonProgram(p *preparedStart, spec workload.Spec) keeper.Program {
	if c := p.image; c != nil {
		return keeper.Program{Image: c.plan, Argv: spec.ExpandSecretsInArgs(c.argv), Env: c.environ(d, spec), Plain: true, Grace: singletonStopGrace}
	}
	env := slices.DeleteFunc(spec.WithSecretEnviron(d.environ(spec, p.login, 0)), func(kv string) bool { return kv == "GANGLION_START=0" })
	return keeper.Program{
		Path: p.path, Argv: spec.ExpandSecretsInArgs(spec.Command), Dir: p.dir, Env: env, Settings: program.DropUnsupportedSettings(spec.Settings),
		Plain: spec.User == "root" || spec.User == "0", Grace: singletonStopGrace, FileCapabilities: p.fileCaps,
	}
}

// newSingletonHandle returns the handle for a singleton copy, given the handle of its unit. It starts a goroutine that updates the
// new handle from the status reports of the copy's supervising process.
func (d *Driver) newSingletonHandle(h *handle, spec workload.Spec, watch *keeper.Watch, st keeper.Status) workload.Handle {
	k := keeper.NewHandle(keeper.HandleConfig{
		Spec: spec, Client: d.leaseKeeperClient(h.unit), Watch: watch, Process: singletonUnit{h},
		Began: func(i workload.Instance) { h.singletonInstance.Store(&i) },
		Explain: func(e workload.Exit, pid int) workload.Exit { // the copy and its supervisor share one memory limit, so either may be the OOM victim
			return d.oomLog.Explain(e, h.unit, spec.Memory, pid, h.Instance().Pid)
		},
	}, st)
	h.singletonInstance.Store(new(k.Instance()))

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
	return &singletonHandle{Handle: k, unit: h}
}

// appInstance describes the process that runs the app. That is normally the unit's main process. For a singleton, the main
// process is a supervisor, and this returns its child.
func (h *handle) appInstance() workload.Instance {
	if i := h.singletonInstance.Load(); i != nil {
		return *i
	}
	return h.Instance()
}

// singletonUnit adapts a unit's handle to the interface keeper.Process. The unit's main process supervises a singleton copy.
type singletonUnit struct{ *handle }

func (u singletonUnit) Ended() <-chan struct{} { return u.ended }

func (u singletonUnit) Released() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.released
}

func (u singletonUnit) End(ctx context.Context) error { return u.stop(ctx, unix.SIGKILL, 0) }

// adoptSingletonCopy reconnects to the process that supervises a singleton copy in an adopted unit, and returns the copy's handle.
// If that process does not answer or no longer runs a copy, it kills the whole unit and returns nil.
func (d *Driver) adoptSingletonCopy(ctx context.Context, h *handle) (workload.Handle, error) {
	ask, cancel := context.WithTimeout(ctx, keeperAnswerTimeout)
	defer cancel()
	watch, err := d.leaseKeeperClient(h.unit).Watch(ask)
	if err == nil && watch.InitialStatus().IsSupervisingCopy() {
		return d.newSingletonHandle(h, h.spec, watch, watch.InitialStatus()), nil
	}
	if err == nil {
		watch.Close()
	}

	d.log.Warn("killing a keeper that has no copy or does not answer", "unit", h.unit, "error", err)
	end, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	return nil, h.stop(end, unix.SIGKILL, 0)
}
