package api

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// MaintenanceRequest is the body of POST /v1/maintenance, which reboots or upgrades hosts one at a
// time. The answer is a topology.MaintenancePlan.
type MaintenanceRequest struct {
	Step  topology.MaintenanceStep `json:"step"`
	Hosts []string                 `json:"hosts,omitempty"`
	All   bool                     `json:"all,omitempty"` // select all hosts, instead of those in Hosts
	// Timeout is how long each phase of a host may take; default 15m.
	Timeout  intent.Duration         `json:"timeout,omitempty"`
	Version  string                  `json:"version,omitempty"`  // the version to upgrade to
	Packages []topology.AgentPackage `json:"packages,omitempty"` // the ganglion packages that an upgrade installs
	DryRun   bool                    `json:"dry_run,omitempty"`  // only check and plan
}
