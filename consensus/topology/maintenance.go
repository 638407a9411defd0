package topology

import "fmt"

// MaintenanceStep is the operation that a Maintenance performs on each host.
type MaintenanceStep string

// The operations of a Maintenance.
const (
	StepReboot  MaintenanceStep = "reboot"
	StepUpgrade MaintenanceStep = "upgrade" // upgrades the agent, without moving or stopping any copy
)

// HostPhase is how far a Maintenance has come on its current host.
type HostPhase string

// The phases that each host goes through during a rolling reboot, in order. An agent upgrade skips the first two, because
// copies keep running.
const (
	HostMoving    HostPhase = "moving"    // copies, addresses and leadership leave the host
	HostStopping  HostPhase = "stopping"  // the host stops the copies that could not be moved elsewhere
	HostOrdered   HostPhase = "ordered"   // the host has been ordered to reboot or upgrade
	HostReturning HostPhase = "returning" // rebooted or upgraded; the host must now become healthy, and copies move back
	HostFinished  HostPhase = "finished"
)

// MaintenanceOutcome is how a Maintenance ended.
type MaintenanceOutcome string

// The outcomes.
const (
	MaintenanceDone      MaintenanceOutcome = "done"
	MaintenanceFailed    MaintenanceOutcome = "failed"
	MaintenanceCancelled MaintenanceOutcome = "cancelled"
)

// AgentPackage is a package of the agent for one kind of host.
type AgentPackage struct {
	Format string `json:"format"` // deb or rpm
	Arch   string `json:"arch"`   // as GOARCH names it
	Digest string `json:"digest"`
}

// MaintenancePlan is the preview of a Maintenance.
type MaintenancePlan struct {
	Hosts []HostPlan `json:"hosts"`        // the hosts, in the order in which they would be handled
	ID    uint64     `json:"id,omitempty"` // id of the maintenance, if it has begun
}

// HostPlan describes the effect that a Maintenance would have on one host.
type HostPlan struct {
	Host    string `json:"host"`
	Version string `json:"version,omitempty"` // the version that the host's agent runs now
	Leader  bool   `json:"leader,omitempty"`
	// OnlyVoter is set if the host is the only voter, so that the mesh has no leader while it is down.
	OnlyVoter bool      `json:"only_voter,omitempty"`
	Moves     []CopyKey `json:"moves,omitempty"` // copies that go to other hosts
	Stops     []CopyKey `json:"stops,omitempty"` // copies that are down during the reboot
}

// MaintenanceStatus is a Maintenance as users see it.
type MaintenanceStatus struct {
	ID      uint64             `json:"id"` // 0 if there has been no maintenance
	Step    MaintenanceStep    `json:"step,omitempty"`
	Version string             `json:"version,omitempty"`
	By      string             `json:"by,omitempty"`
	Done    []string           `json:"done"`
	Pending []string           `json:"pending"`        // hosts that are not done yet, including the current one
	Host    string             `json:"host,omitempty"` // the current or next host, or the one at which the maintenance failed or was cancelled
	Phase   HostPhase          `json:"phase,omitempty"`
	Outcome MaintenanceOutcome `json:"outcome,omitempty"` // how the maintenance ended; empty while it is under way
	Why     string             `json:"why,omitempty"`     // reason for the outcome, or what the maintenance is waiting for
}

// Active reports whether the maintenance is under way.
func (m MaintenanceStatus) Active() bool { return m.ID != 0 && m.Outcome == "" }

// IsActiveOrFailed reports whether the maintenance is under way, or has failed and was not dismissed.
func (m MaintenanceStatus) IsActiveOrFailed() bool {
	return m.Active() || m.Outcome == MaintenanceFailed
}

// String describes the status, as in "reboot of h2 (2 of 3): web/1 has not moved yet".
func (m MaintenanceStatus) String() string {
	total := len(m.Done) + len(m.Pending)
	text := fmt.Sprintf("%s of %s (%d of %d)", m.Step, m.Host, len(m.Done)+1, total)
	switch m.Outcome {
	case MaintenanceDone:
		return fmt.Sprintf("%s done (%d of %d)", m.Step, total, total)
	case MaintenanceFailed:
		text += " failed"
	case MaintenanceCancelled:
		text += " was cancelled"
	}
	if m.Why == "" {
		return text
	}
	return text + ": " + m.Why
}
