package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Release is one entry of GET /v1/sets/{set}/releases, which lists the newest first.
type Release struct {
	topology.Release
	Applied  *time.Time        `json:"applied,omitempty"`
	By       string            `json:"by,omitempty"`
	Why      string            `json:"why,omitempty"`     // why the release failed
	Versions map[string]string `json:"versions"`          // by app
	Secrets  map[string]int    `json:"secrets,omitempty"` // the version of each secret that the apps use
	// MissingPackages lists the packages of the release that no answering host has. A rollback to it needs them.
	MissingPackages []string `json:"missing_packages,omitempty"`
}
