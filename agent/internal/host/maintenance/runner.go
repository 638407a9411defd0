// Package maintenance carries out the leader's orders to reboot or upgrade this host (ganglion reboot, ganglion
// upgrade), and reports their progress. The planner decides when it is this host's turn.
package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// Step describes how this host carries out one maintenance step (a reboot or an upgrade), or why it refuses to.
type Step struct {
	// Do returns nil once the step is under way. An error fails the whole maintenance.
	Do func(context.Context, state.MaintenanceOrder) error
	// Refusal says why the host refuses the step. It is empty if the host allows the step.
	Refusal string
}

// Config configures a Runner. Every field is required.
type Config struct {
	BootID      string // changes with each reboot of this host
	Raft        *mesh.LocalRaftServer
	Assignments mesh.Assignments
	Reboot      Step
	Upgrade     Step
	Upgrader    *Upgrader       // knows the version and the package format to report
	ReportNow   chan<- struct{} // cap 1: triggers a report to the leader
	Logger      *slog.Logger
}

// Runner reboots or upgrades this host when the leader asks for it. A request read from disk at startup may since have been
// cancelled, so Runner waits until a leader confirms it.
type Runner struct {
	cfg    Config
	kick   chan struct{} // capacity 1; wakes Run when the leader confirms a reboot or upgrade request
	failed atomic.Pointer[maintenanceFailure]
}

type maintenanceFailure struct {
	id  uint64
	why string
}

// New returns a Runner. It does nothing until Run is called.
func New(cfg Config) *Runner { return &Runner{cfg: cfg, kick: make(chan struct{}, 1)} }

// BootID returns the id of this host's current boot.
func (r *Runner) BootID() string { return r.cfg.BootID }

// WakeIfMaintenanceAssigned wakes Run if this host's assignments ask for a reboot or an upgrade. Call it only after the mesh has
// confirmed that they are current. It never blocks.
func (r *Runner) WakeIfMaintenanceAssigned() {
	if r.cfg.Assignments.Current().Maintenance != nil {
		wakeup.Send(r.kick)
	}
}

// Run performs the reboots and upgrades that the leader requests, until ctx ends.
func (r *Runner) Run(ctx context.Context) error {
	var begun uint64
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.kick:
		}
		order := r.cfg.Assignments.Current().Maintenance
		if !order.MustRebootOrUpgradeNow(r.cfg.BootID, r.cfg.Upgrader.reportedVersion(order)) || order.ID == begun {
			continue
		}
		begun = order.ID
		if err := r.carryOut(ctx, *order); err != nil && ctx.Err() == nil {
			r.cfg.Logger.Error("maintenance of this host failed", "step", order.Step, "error", err)
			r.failed.Store(&maintenanceFailure{order.ID, state.Clip(err.Error())})
		}
		wakeup.Send(r.cfg.ReportNow)
	}
}

func (r *Runner) carryOut(ctx context.Context, order state.MaintenanceOrder) error {
	step := r.cfg.Reboot
	if order.Step == topology.StepUpgrade {
		step = r.cfg.Upgrade
	}
	if step.Refusal != "" {
		return errors.New(step.Refusal)
	}
	r.cfg.Logger.Warn(fmt.Sprintf("the leader has ordered the %s of this host", order.Step))
	return step.Do(ctx, order)
}

// Report returns the state of maintenance for this host's report to the leader.
func (r *Runner) Report() *state.MaintenanceReport {
	assigned := r.cfg.Assignments.Current()
	rep := &state.MaintenanceReport{
		Boot: r.cfg.BootID, Version: r.cfg.Upgrader.reportedVersion(assigned.Maintenance),
		NoReboot: r.cfg.Reboot.Refusal, NoUpgrade: r.cfg.Upgrade.Refusal,
	}
	if rep.Format = r.cfg.Upgrader.cfg.Format; rep.Format != "" {
		rep.Arch = runtime.GOARCH
	}
	if assigned.Maintenance == nil {
		return rep
	}
	if f := r.failed.Load(); f != nil && f.id == assigned.Maintenance.ID {
		rep.Failed, rep.Why = f.id, f.why
	}
	if node := r.cfg.Raft.Node(); node != nil {
		rep.Behind = node.State().Revision() < assigned.Index
	}
	return rep
}
