package api

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// QuorumRequest asks for the recovery of a mesh that has lost its quorum.
type QuorumRequest struct {
	Lost []string `json:"lost,omitempty"` // the hosts that are gone for good
	Plan bool     `json:"plan,omitempty"` // only return the plan, and change nothing
}

// QuorumPlan describes a recovery of the quorum.
type QuorumPlan struct {
	Mesh string `json:"mesh"`
	Host string `json:"host"` // the host with the most complete Raft log, which leads afterwards
	// Earlier is set if an earlier request has recovered the mesh. The other fields are then empty.
	Earlier bool `json:"earlier,omitempty"`

	Lost      []string            `json:"lost"`
	Survivors []string            `json:"survivors"`
	Adopted   []topology.Adoption `json:"adopted"`
	// Replaced lists the stateless copies of the lost hosts. They will be started on other hosts.
	Replaced []topology.CopyKey `json:"replaced"`
	// Stranded lists the copies whose data is on a lost host.
	Stranded []StrandedCopy `json:"stranded"`
	// Leases lists the singleton apps and floating addresses that cannot resume right after the recovery. They must wait
	// LeaseWaitMS for their old leases to expire.
	Leases      []string `json:"leases"`
	LeaseWaitMS int64    `json:"lease_wait_ms,omitempty"`
	// LostSecrets lists the secrets that no voter will be able to decrypt after the recovery.
	LostSecrets []string `json:"lost_secrets"`
}

// StrandedCopy is a copy whose data is on a lost host.
type StrandedCopy struct {
	Copy   topology.CopyKey `json:"copy"`
	Host   string           `json:"host"`
	Mirror string           `json:"mirror,omitempty"` // a surviving host that holds a mirror of the data
	Backup bool             `json:"backup,omitempty"` // the app declares backups
	// Elsewhere is set if the app may replicate its data by itself, to its other copies or to another app such as a database
	// standby. Restoring an older state could then overwrite newer data.
	Elsewhere bool `json:"elsewhere,omitempty"`
}
