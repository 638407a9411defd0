package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RecoverRequest is the body of POST /v1/apps/{app}/recover: a copy gives up its data, and starts
// from a mirror, a backup or kept data.
type RecoverRequest struct {
	Host   string        `json:"host,omitempty"`    // empty: the holder of the mirror, or the copy's home for a backup
	Backup *BackupChoice `json:"backup,omitempty"`  // nil: Kept, or else the newest mirror
	Kept   string        `json:"kept,omitempty"`    // the id of kept data
	DryRun bool          `json:"dry_run,omitempty"` // only answer
}

// BackupChoice selects the newest backup that matches, in the series that ChooseSeries returns. Each field is optional.
type BackupChoice struct {
	Of     string    `json:"of,omitempty"`     // an app, or a copy as in db/0; empty: the copy that is recovered
	Target string    `json:"target,omitempty"` // empty: that of the app, or else any
	Mesh   string    `json:"mesh,omitempty"`   // the name of the mesh that made it; empty: this mesh
	At     time.Time `json:"at,omitzero"`      // its data is not newer
	ID     string    `json:"id,omitempty"`
}

// RecoverResponse names the copy that is recovered, and the data that it gets.
type RecoverResponse struct {
	Revision uint64    `json:"revision,omitempty"` // 0 in a dry run
	Copy     string    `json:"copy"`
	From     string    `json:"from"` // the home that has its present data
	To       string    `json:"to"`
	Taken    time.Time `json:"taken"`            // the time of the data
	Holder   string    `json:"holder,omitempty"` // has the mirror or the kept data
	Backup   *Backup   `json:"backup,omitempty"`
	// Group lists the apps that stop and start with the copy, if its app is in a group.
	Group []string `json:"group,omitempty"`
	// Waits names a member of that group whose data has no source yet, and the remedy.
	Waits string             `json:"waits,omitempty"`
	Kept  *topology.KeptData `json:"kept,omitempty"`
	// Warnings name newer data, and the danger of two writers.
	Warnings []string `json:"warnings,omitempty"`
	// Doubt is set if the request names no id, and backups of other data match it too.
	Doubt BackupDoubt `json:"doubt,omitzero"`
}

// BackupResponse is the answer of POST /v1/apps/{app}/backup.
type BackupResponse struct {
	Revision uint64 `json:"revision"`
}
