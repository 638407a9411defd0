package topology

import "fmt"

// MaintenancePlan is the preview of a Maintenance.
type MaintenancePlan struct {
	Hosts []HostPlan `json:"hosts"`        // in order
	ID    uint64     `json:"id,omitempty"` // of the maintenance, if it has begun
}

// HostPlan describes the effect that a Maintenance would have on one host.
type HostPlan struct {
	Host    string `json:"host"`
	Version string `json:"version,omitempty"` // of its agent, now
	Leader  bool   `json:"leader,omitempty"`
	// OnlyVoter is set if the host is the only voter, so that the mesh has no leader while it is down.
	OnlyVoter bool      `json:"only_voter,omitempty"`
	Moves     []CopyKey `json:"moves,omitempty"` // copies that go to other hosts
	Stops     []CopyKey `json:"stops,omitempty"` // copies that are down during the reboot
}

// MaintenanceStatus is a Maintenance as users see it.
type MaintenanceStatus struct {
	ID      uint64             `json:"id"` // 0: there was none
	Step    MaintenanceStep    `json:"step,omitempty"`
	Version string             `json:"version,omitempty"`
	By      string             `json:"by,omitempty"`
	Done    []string           `json:"done"`
	Pending []string           `json:"pending"`        // Host is among them
	Host    string             `json:"host,omitempty"` // the current or next host, or the host at which it ended early
	Phase   HostPhase          `json:"phase,omitempty"`
	Outcome MaintenanceOutcome `json:"outcome,omitempty"` // empty: it is under way
	Why     string             `json:"why,omitempty"`     // of the outcome, or what it waits for
}

// Active reports whether the maintenance is under way.
func (m MaintenanceStatus) Active() bool { return m.ID != 0 && m.Outcome == "" }

// Open reports whether the maintenance is under way, or has failed and was not dismissed.
func (m MaintenanceStatus) Open() bool { return m.Active() || m.Outcome == MaintenanceFailed }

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
