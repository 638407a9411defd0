package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Limits of a Maintenance.
const (
	DefaultMaintenanceTimeout = 15 * time.Minute
	minMaintenanceTimeout     = 30 * time.Second
	maxMaintenanceTimeout     = 24 * time.Hour
	maxAgentPackages          = 16
)

// PackageFor returns the package for a kind of host.
func PackageFor(packages []topology.AgentPackage, format, arch string) (topology.AgentPackage, bool) {
	for _, p := range packages {
		if p.Format == format && p.Arch == arch {
			return p, true
		}
	}
	return topology.AgentPackage{}, false
}

// BeginMaintenance begins a Maintenance. It is rejected while another is under way.
type BeginMaintenance struct {
	Step  topology.MaintenanceStep `json:"step"`
	Hosts []string                 `json:"hosts"`
	// Timeout is how long each phase of a host may take.
	Timeout intent.Duration `json:"timeout"`
	// Version is the agent version to install, and Packages are its deb or rpm files. Both are set only for an upgrade.
	Version  string                  `json:"version,omitempty"`
	Packages []topology.AgentPackage `json:"packages,omitempty"`
}

// HostProgress is the state of a Maintenance on one host.
type HostProgress struct {
	Host  string             `json:"host,omitempty"`
	Phase topology.HostPhase `json:"phase,omitempty"` // empty: the host has not been touched
	// Boot is the host's boot id from before the reboot. The host reboots only while it still has this id, so it cannot
	// reboot twice.
	Boot string `json:"boot,omitempty"`
	// Ready counts the copies that were ready on the host at the beginning, by app.
	Ready map[string]int `json:"ready,omitempty"`
	// Stop lists the apps whose copies must stay stopped on this host until the reboot is over.
	Stop []string `json:"stop,omitempty"`
	// Selected lists the ports, as APP.PORT, that had a primary when this host's turn began. A primary is a copy that a
	// health check selects to get the port's traffic. Only apps that had a ready copy on this host are included.
	Selected []string `json:"selected,omitempty"`
}

// Maintenance is a rolling reboot or agent upgrade, which handles one host at a time. Only the most recent one is stored.
// The hosts are listed as the user gave them, but the planner decides which unfinished host goes next.
type Maintenance struct {
	BeginMaintenance
	HostProgress
	ID      uint64                      `json:"id"`    // log index at which the maintenance began; 0 if there has been none
	Era     uint64                      `json:"era"`   // the mesh's restore counter at the start; a later restore cancels the maintenance
	Since   uint64                      `json:"since"` // log index at which this record last changed
	By      string                      `json:"by,omitempty"`
	Done    []string                    `json:"done,omitempty"`    // finished hosts, in the order in which they finished
	Outcome topology.MaintenanceOutcome `json:"outcome,omitempty"` // how the maintenance ended; empty while it is under way
	Why     string                      `json:"why,omitempty"`     // reason for the outcome
}

// SetMaintenance advances or ends a Maintenance. Cancelling a failed Maintenance dismisses its failure.
type SetMaintenance struct {
	ID       uint64                      `json:"id"`
	Expect   uint64                      `json:"expect,omitempty"` // if not 0, the command is rejected unless the state still has this revision
	Progress HostProgress                `json:"progress"`
	Outcome  topology.MaintenanceOutcome `json:"outcome,omitempty"`
	Why      string                      `json:"why,omitempty"`
}

// MaintenanceOrder holds the instructions for the host that is currently being rebooted or upgraded.
type MaintenanceOrder struct {
	ID       uint64                   `json:"id"`
	Step     topology.MaintenanceStep `json:"step"`
	Phase    topology.HostPhase       `json:"phase"`
	Boot     string                   `json:"boot,omitempty"`
	Stop     []string                 `json:"stop,omitempty"`
	Version  string                   `json:"version,omitempty"`
	Packages []topology.AgentPackage  `json:"packages,omitempty"`
}

// MaintenanceReport tells the leader whether a host can be rebooted or upgraded, and whether a requested reboot or upgrade
// has failed.
type MaintenanceReport struct {
	Version string `json:"version,omitempty"` // version of the host's agent
	// Boot is an id that changes with each reboot, even if the host is a container. If it is empty, the kernel's boot
	// id is used.
	Boot string `json:"boot,omitempty"`
	// Format and Arch describe the agent package that the host needs for an upgrade. They are empty if unknown.
	Format string `json:"format,omitempty"`
	Arch   string `json:"arch,omitempty"`
	// NoReboot and NoUpgrade explain why the host refuses that step, with a remedy. Each is empty if the host allows
	// the step.
	NoReboot  string `json:"no_reboot,omitempty"`
	NoUpgrade string `json:"no_upgrade,omitempty"`
	// Failed is the id of a reboot or upgrade that the host could not carry out. The Why field holds the error.
	Failed uint64 `json:"failed,omitempty"`
	Why    string `json:"why,omitempty"`
	// Behind is true if the host is under maintenance and its Raft log has not caught up yet. The log must reach the entry
	// that gave the host its current maintenance instructions.
	Behind bool `json:"behind,omitempty"`
}

// MaintenanceEvent is the event that a host's reboot or upgrade has entered a new phase or has ended.
type MaintenanceEvent struct {
	Step    topology.MaintenanceStep    `json:"step"`
	Host    string                      `json:"host"`
	Phase   topology.HostPhase          `json:"phase,omitempty"`
	Outcome topology.MaintenanceOutcome `json:"outcome,omitempty"`
	Why     string                      `json:"why,omitempty"`
}

// Maintenance returns the most recent rolling reboot or upgrade. An unfinished one is reported as cancelled if the mesh has
// been restored or recovered since it began. The restored state may not know which hosts are done.
func (s *State) Maintenance() Maintenance {
	m := s.maintenance
	if m.Active() && m.Era != s.era {
		m.Outcome, m.Why = topology.MaintenanceCancelled, "the mesh was restored or recovered"
	}
	return m
}

// Active reports whether the maintenance is under way.
func (m Maintenance) Active() bool { return m.ID != 0 && m.Outcome == "" }

// Pending lists the hosts that are not done, the current one included.
func (m Maintenance) Pending() []string {
	done := make(map[string]bool, len(m.Done))
	for _, host := range m.Done {
		done[host] = true
	}
	return slices.DeleteFunc(slices.Clone(m.Hosts), func(host string) bool { return done[host] })
}

// Vacates reports whether a host is treated as draining, because it is about to reboot.
func (m Maintenance) Vacates(host string) bool {
	return m.Active() && m.Step == topology.StepReboot && m.Host == host && m.Phase != topology.HostReturning
}

func (m Maintenance) instructionsFor(host string) *MaintenanceOrder {
	if !m.Active() || m.Host != host {
		return nil
	}
	return &MaintenanceOrder{ID: m.ID, Step: m.Step, Phase: m.Phase, Boot: m.Boot, Stop: m.Stop, Version: m.Version, Packages: m.Packages}
}

// KeepsAppStopped reports whether an app's copies must stay stopped because their host is about to reboot. Once the host has a new
// boot id, they may run again. The receiver may be nil.
func (o *MaintenanceOrder) KeepsAppStopped(app, bootID string) bool {
	return o != nil && o.Boot == bootID && slices.Contains(o.Stop, app)
}

// MustRebootOrUpgradeNow reports whether the host must reboot or upgrade now, given its boot id and its agent's version. o may be nil.
func (o *MaintenanceOrder) MustRebootOrUpgradeNow(bootID, agentVersion string) bool {
	if o == nil || o.Phase != topology.HostOrdered {
		return false
	}
	return o.Step == topology.StepReboot && bootID != "" && o.Boot == bootID || o.Step == topology.StepUpgrade && o.Version != agentVersion
}

// Refusal returns why the host refuses a step, or "". r is nil for an agent of an earlier release.
func (r *MaintenanceReport) Refusal(step topology.MaintenanceStep) string {
	switch {
	case r == nil:
		return "its agent is of an earlier release; install this release on it with its package manager"
	case step == topology.StepReboot:
		return Clip(r.NoReboot)
	}
	return Clip(r.NoUpgrade)
}

// Check validates the parts of the command that do not depend on the state.
func (m BeginMaintenance) Check() *topology.Rejected {
	tooLong := func(p topology.AgentPackage) bool { return max(len(p.Format), len(p.Arch), len(p.Digest)) > MaxID }
	switch upgrade := m.Step == topology.StepUpgrade; {
	case m.Step != topology.StepReboot && !upgrade:
		return reject(topology.RejectInvalid, "maintain hosts: the step is %q; want reboot or upgrade", Clip(string(m.Step)))
	case len(m.Hosts) == 0:
		return reject(topology.RejectInvalid, "%s: no host is named", m.Step)
	case len(slices.Compact(slices.Sorted(slices.Values(m.Hosts)))) != len(m.Hosts):
		return reject(topology.RejectInvalid, "%s: a host is named twice", m.Step)
	case m.Timeout.Std() < minMaintenanceTimeout || m.Timeout.Std() > maxMaintenanceTimeout:
		return reject(topology.RejectInvalid, "%s: the timeout is %s; want 30s to 24h", m.Step, m.Timeout)
	case upgrade != (m.Version != "") || upgrade != (len(m.Packages) > 0):
		return reject(topology.RejectInvalid, "%s: an upgrade needs a version and packages, and a reboot takes neither", m.Step)
	case len(m.Version) > MaxID || len(m.Packages) > maxAgentPackages || slices.ContainsFunc(m.Packages, tooLong):
		return reject(topology.RejectInvalid, "%s: want at most %d packages, and at most %d bytes in a version, format, architecture or digest",
			m.Step, maxAgentPackages, MaxID)
	}
	return nil
}

// maintenanceEditor begins, advances and ends a Maintenance.
type maintenanceEditor struct {
	state *State
	tx    *txn
}

func (ed *maintenanceEditor) begin(c BeginMaintenance) *topology.Rejected {
	if r := c.Check(); r != nil {
		return r
	}
	if m := ed.state.Maintenance(); m.Active() {
		return reject(topology.RejectConflict, "%s: another %s is under way; follow it with ganglion %[2]s, or end it with ganglion %[2]s --cancel", c.Step, m.Step)
	}
	for _, host := range c.Hosts {
		if _, ok := ed.state.Host(host); !ok {
			return UnknownHost(string(c.Step), host)
		}
	}
	ed.store(Maintenance{BeginMaintenance: c, ID: ed.tx.index, Era: ed.state.era, By: ed.tx.requester})
	return nil
}

func (ed *maintenanceEditor) set(c SetMaintenance) *topology.Rejected {
	m, progress := ed.state.Maintenance(), c.Progress
	switch {
	case c.Expect != 0 && c.Expect != ed.state.revision:
		return reject(topology.RejectConflict, "maintain hosts: decided at revision %d, it is now %d; decide again", c.Expect, ed.state.revision)
	case len(c.Why) > MaxReason || len(progress.Boot) > MaxID:
		return reject(topology.RejectInvalid, "maintain hosts: the reason or the boot id is too long")
	case m.ID != c.ID || !m.Active() && (m.Outcome != topology.MaintenanceFailed || c.Outcome != topology.MaintenanceCancelled):
		return reject(topology.RejectConflict, "maintain hosts: the reboot or upgrade has ended")
	case c.Outcome == topology.MaintenanceCancelled:
		m.Outcome, m.Why = c.Outcome, c.Why
		if m.Host == "" {
			m.Host = m.Pending()[0] // the cancellation event must name a host
		}
	case !slices.Contains(m.Pending(), progress.Host) || m.Host != "" && m.Host != progress.Host:
		return reject(topology.RejectConflict, "%s host %s: it is not its turn", m.Step, Clip(progress.Host))
	case c.Outcome == topology.MaintenanceFailed:
		m.Host, m.Outcome, m.Why = progress.Host, c.Outcome, c.Why
	case c.Outcome != "" || !m.canAdvanceTo(progress):
		return reject(topology.RejectInvalid, "%s host %s: the phase %q cannot follow %q", m.Step, progress.Host, Clip(string(progress.Phase)), m.Phase)
	default:
		m.HostProgress = progress
	}

	if m.Outcome != "" || m.Phase != ed.state.maintenance.Phase {
		ed.tx.queueEvent(OutboxEvent{Maintenance: &MaintenanceEvent{Step: m.Step, Host: m.Host, Phase: m.Phase, Outcome: m.Outcome, Why: c.Why}})
		ed.tx.events[len(ed.tx.events)-1].By = cmp.Or(ed.tx.requester, m.By)
	}

	ed.tx.changedHosts[m.Host] = true
	if m.Phase == topology.HostFinished {
		m.Done, m.HostProgress = append(slices.Clone(m.Done), m.Host), HostProgress{}
		if len(m.Done) == len(m.Hosts) {
			m.Outcome = topology.MaintenanceDone
		}
	}
	ed.store(m)
	return nil
}

// canAdvanceTo reports whether the given progress may follow the current host's stored progress. The phase must not go back,
// and the boot id must not change.
func (m Maintenance) canAdvanceTo(progress HostProgress) bool {
	order := []topology.HostPhase{topology.HostMoving, topology.HostStopping, topology.HostOrdered, topology.HostReturning, topology.HostFinished}
	next := slices.Index(order, progress.Phase)
	return next >= 0 && next >= slices.Index(order, m.Phase) && (m.Phase == "" || m.Boot == progress.Boot)
}

func (ed *maintenanceEditor) store(m Maintenance) {
	m.Since = ed.tx.index
	ed.state.maintenance, ed.tx.changed = m, true
}

// check verifies the invariants of a maintenance in a snapshot.
func (m Maintenance) check() error {
	if m.ID == 0 {
		return nil
	}
	if r := m.Check(); r != nil {
		return r
	}
	if m.Outcome != topology.MaintenanceDone && len(m.Pending()) == 0 {
		return reject(topology.RejectInvalid, "%s: it is not done, and has no host left", m.Step)
	}
	return nil
}
