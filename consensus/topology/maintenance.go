package topology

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
