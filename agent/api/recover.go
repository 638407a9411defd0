package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RecoverRequest is the body of POST /v1/apps/{app}/recover. The copy gives up its current data, and starts from a
// mirror, a backup or kept data.
type RecoverRequest struct {
	// WithPeers says that the caller restores all copies of an app with peers while they are stopped. It suppresses the
	// warning about the other copies.
	WithPeers bool `json:"with_peers,omitempty"`
	// WithProject says that the caller starts the whole project from its mirrors. It suppresses the warning about the
	// project's other apps.
	WithProject bool `json:"with_project,omitempty"`

	// where to run the copy; default: the mirror's holder, or for a backup the copy's current host
	Host   string        `json:"host,omitempty"`
	Backup *BackupChoice `json:"backup,omitempty"`  // nil: Kept, or else the newest mirror
	Kept   string        `json:"kept,omitempty"`    // the id of kept data
	DryRun bool          `json:"dry_run,omitempty"` // only describe the recovery
}

// BackupChoice selects the newest backup that matches, in the series that ChooseSeries returns. Each field is optional.
type BackupChoice struct {
	Of     string    `json:"of,omitempty"`     // an app, or a copy as in db/0; empty: the copy that is recovered
	Target string    `json:"target,omitempty"` // empty: that of the app, or else any
	Mesh   string    `json:"mesh,omitempty"`   // the name of the mesh that made it; empty: this mesh
	At     time.Time `json:"at,omitzero"`      // the backup's data must not be newer than this
	ID     string    `json:"id,omitempty"`
}

// RecoverResponse names the copy that is recovered, and the data that it gets.
type RecoverResponse struct {
	Revision uint64    `json:"revision,omitempty"` // 0 in a dry run
	Copy     string    `json:"copy"`
	From     string    `json:"from"` // the host that has the copy's current data
	To       string    `json:"to"`
	Taken    time.Time `json:"taken"`            // the time of the data
	Holder   string    `json:"holder,omitempty"` // the host that has the mirror or the kept data
	Backup   *Backup   `json:"backup,omitempty"`
	// Group lists the apps that stop and start with the copy, if its app is in a group.
	Group []string `json:"group,omitempty"`
	// Waits names a member of Group whose data has no source yet, and gives the remedy.
	Waits string             `json:"waits,omitempty"`
	Kept  *topology.KeptData `json:"kept,omitempty"`
	// Warnings name newer data, and the danger of two writers.
	Warnings []string `json:"warnings,omitempty"`
	// Doubt is set if the request names no id, and backups of other data match it too.
	Doubt BackupDoubt `json:"doubt,omitzero"`
	// Live is set if the running copy loads a dump, which the app's other copies then replicate. No data is set aside.
	Live bool `json:"live,omitempty"`
}

// BackupResponse is the answer of POST /v1/apps/{app}/backup.
type BackupResponse struct {
	Revision uint64 `json:"revision"`
}

// VerifyResponse is the answer of POST /v1/apps/{app}/verify.
type VerifyResponse struct {
	// Revisions maps each copy to the topology.ProofStatus.Number that the result of its test restore will have.
	Revisions map[string]uint64 `json:"revisions"`
}
