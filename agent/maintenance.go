package agent

import (
	"bytes"
	"context"
	"os"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/maintenance"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/upgrade"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// newMaintenanceRunner builds the component that reboots or upgrades this host when the leader asks for it. The package
// cache must be open.
func (m *meshMember) newMaintenanceRunner() *maintenance.Runner {
	format := installedPackageFormat(m.cfg)
	upgrader := maintenance.NewUpgrader(maintenance.UpgraderConfig{
		Host: upgrade.Host{Dir: m.store.path(dirUpgrade), Root: m.cfg.HostRoot}, Format: format, Version: m.cfg.Version, Socket: m.cfg.Socket,
		Assignments: m.assignments, Packages: m.packages.manager, Artifacts: m.packages.artifacts,
	})
	return maintenance.New(maintenance.Config{
		BootID: hostBootID(m.cfg), Raft: m.raft, Assignments: m.assignments, Upgrader: upgrader, ReportNow: m.reportNow, Logger: m.log,
		Reboot:  m.cfg.maintenanceStepIfAllowed("allow_reboot", m.cfg.AllowReboot, rebootStep(m.cfg)),
		Upgrade: m.cfg.maintenanceStepIfAllowed("allow_upgrade", m.cfg.AllowUpgrade, upgradeStep(m.cfg, format, upgrader)),
	})
}

// maintenanceStepIfAllowed returns step if the configuration key allows it, and otherwise a refusal. The text of the
// refusal is the same on all hosts, so that one line of output can list them all.
func (c *Config) maintenanceStepIfAllowed(key string, allowed bool, step maintenance.Step) maintenance.Step {
	if !allowed {
		return maintenance.Step{Refusal: "the host has not consented; " + c.hostBlocks.source.ExplainHowToSet(intent.AllHosts, key, "true")}
	}
	return step
}

// hostBootID returns an id that changes with each reboot. A host that is a container keeps the boot id
// of its kernel, so the time at which its PID 1 started is added.
func hostBootID(cfg *Config) string {
	boot, _ := cfg.bootClock()()
	if boot == "" || cfg.seams().BootClock != nil {
		return boot
	}
	const startTime = 19 // index of starttime in /proc/PID/stat, counted after the command name
	stat, _ := os.ReadFile("/proc/1/stat")
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) > startTime {
		return boot + "/" + string(fields[startTime])
	}
	return boot
}

func rebootStep(cfg *Config) maintenance.Step {
	if cfg.seams().Reboot != nil {
		return maintenance.Step{Do: cfg.seams().Reboot}
	}
	if _, err := os.Stat(pid1.Socket); err != nil || os.Geteuid() != 0 {
		return maintenance.Step{Refusal: "a reboot needs systemd and an agent that runs as root; drain the host and reboot it by hand"}
	}
	return maintenance.Step{Do: func(ctx context.Context, _ state.MaintenanceOrder) error { return pid1.Reboot(ctx) }}
}

// installedPackageFormat returns the format of the package that ganglion was installed from, deb or rpm. It is empty if this
// host does not upgrade itself from a package.
func installedPackageFormat(cfg *Config) string {
	if cfg.seams().Upgrade == nil && cfg.AllowUpgrade && os.Geteuid() == 0 && isPID1Systemd() {
		return upgrade.InstalledPackageFormat()
	}
	return ""
}

func upgradeStep(cfg *Config, format string, upgrader *maintenance.Upgrader) maintenance.Step {
	switch {
	case cfg.seams().Upgrade != nil:
		return maintenance.Step{Do: cfg.seams().Upgrade}
	case format == "":
		return maintenance.Step{Refusal: "an upgrade needs systemd, and an agent that was installed from the deb or the rpm; replace the program by hand"}
	}
	return maintenance.Step{Do: upgrader.Upgrade}
}
