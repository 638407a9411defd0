package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pid1"
)

// MaintenanceFunc carries out the step of ganglion reboot or ganglion upgrade on this host. It
// returns nil once the step is under way. An error fails the whole maintenance, with that reason.
// One run of the agent calls it once for an order. A later run calls it again if the order is
// still due, so an upgrade that was taken back returns the reason then.
type MaintenanceFunc func(context.Context, topology.MaintenanceOrder) error

// hostStep is a step as this host can do it.
type hostStep struct {
	do      MaintenanceFunc
	refusal string // why the host refuses the step; empty: it consents
}

// consent returns the step that a key allows. The refusal is the same on all hosts, so that one line names them.
func (c *Config) consent(key string, allowed bool, step hostStep) hostStep {
	if !allowed {
		return hostStep{refusal: "the host has not consented; " + c.declared.source.Advice(intent.AllHosts, key, "true")}
	}
	return step
}

// hostBoot returns an id that changes with each reboot. A host that is a container keeps the boot id
// of its kernel, so the time at which its PID 1 started is added.
func hostBoot(cfg *Config) string {
	boot, _ := cfg.bootClock()()
	if boot == "" || cfg.Seams.BootClock != nil {
		return boot
	}
	const startTime = 19 // among the fields after the name
	stat, _ := os.ReadFile("/proc/1/stat")
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) > startTime {
		return boot + "/" + string(fields[startTime])
	}
	return boot
}

func rebootStep(cfg *Config) hostStep {
	if cfg.Seams.Reboot != nil {
		return hostStep{do: cfg.Seams.Reboot}
	}
	if _, err := os.Stat(pid1.Socket); err != nil || os.Geteuid() != 0 {
		return hostStep{refusal: "a reboot needs systemd and an agent that runs as root; drain the host and reboot it by hand"}
	}
	return hostStep{do: func(ctx context.Context, _ topology.MaintenanceOrder) error { return pid1.Reboot(ctx) }}
}

// maintainer carries out the orders of a maintenance on this host. It acts only on assignments
// that a leader has confirmed to this run of the agent: a stored order may have been cancelled.
type maintainer struct {
	boot        string // see hostBoot
	raft        *mesh.RaftSlot
	assignments *assignmentStore
	upgrader    *upgrader
	reboot      hostStep
	upgrade     hostStep
	log         *slog.Logger

	reportNow chan<- struct{} // cap 1: a report would say something new
	kick      chan struct{}   // cap 1: confirmed assignments have an order
	failed    atomic.Pointer[failedOrder]
}

type failedOrder struct {
	id  uint64
	why string
}

func newMaintainer(m *member) *maintainer {
	upgrader := newUpgrader(m)
	return &maintainer{
		boot: hostBoot(m.cfg), raft: m.raft, assignments: m.assignments, upgrader: upgrader, log: m.log,
		reboot:    m.cfg.consent("allow_reboot", m.cfg.AllowReboot, rebootStep(m.cfg)),
		upgrade:   m.cfg.consent("allow_upgrade", m.cfg.AllowUpgrade, upgrader.step()),
		reportNow: m.reportNow, kick: make(chan struct{}, 1),
	}
}

// confirmed declares that the mesh has confirmed the current assignments. It never blocks.
func (t *maintainer) confirmed() {
	if t.assignments.Current().Maintenance != nil {
		notify.Send(t.kick)
	}
}

// run carries out orders until ctx ends.
func (t *maintainer) run(ctx context.Context) error {
	var begun uint64
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.kick:
		}
		order := t.assignments.Current().Maintenance
		if !order.Due(t.boot, t.upgrader.version(order)) || order.ID == begun {
			continue
		}
		begun = order.ID
		if err := t.carryOut(ctx, *order); err != nil && ctx.Err() == nil {
			t.log.Error("maintenance of this host failed", "step", order.Step, "error", err)
			t.failed.Store(&failedOrder{order.ID, topology.Clip(err.Error())})
		}
		notify.Send(t.reportNow)
	}
}

func (t *maintainer) carryOut(ctx context.Context, order topology.MaintenanceOrder) error {
	step := t.reboot
	if order.Step == topology.StepUpgrade {
		step = t.upgrade
	}
	if step.refusal != "" {
		return errors.New(step.refusal)
	}
	t.log.Warn(fmt.Sprintf("the leader has ordered the %s of this host", order.Step))
	return step.do(ctx, order)
}

func (t *maintainer) report() *topology.MaintenanceReport {
	assigned := t.assignments.Current()
	r := &topology.MaintenanceReport{Boot: t.boot, Version: t.upgrader.version(assigned.Maintenance), NoReboot: t.reboot.refusal, NoUpgrade: t.upgrade.refusal}
	if r.Format = t.upgrader.format; r.Format != "" {
		r.Arch = runtime.GOARCH
	}
	if assigned.Maintenance == nil {
		return r
	}
	if f := t.failed.Load(); f != nil && f.id == assigned.Maintenance.ID {
		r.Failed, r.Why = f.id, f.why
	}
	if node := t.raft.Node(); node != nil {
		r.Behind = node.State().Revision() < assigned.Index
	}
	return r
}
