package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RecoverRequest is the body of POST /v1/apps/{app}/recover. The copy gives up its current data, and starts from a
// mirror, a backup or kept data.
type RecoverRequest struct {
	// WithPeers says that the app's copies are peers, and that the caller restores all of them while they are stopped. It
	// suppresses the warning about the other copies.
	WithPeers bool `json:"with_peers,omitempty"`
	// WithProject says that the caller starts the whole project from its mirrors. It suppresses the warning about the
	// project's other apps.
	WithProject bool `json:"with_project,omitempty"`

	// Host is where the copy will run. The default is the mirror's host, or for a backup the copy's current host.
	Host   string        `json:"host,omitempty"`
	Backup *BackupChoice `json:"backup,omitempty"`  // the backup to restore; if nil, Kept is used, or else the newest mirror
	Kept   string        `json:"kept,omitempty"`    // id of the kept data (an unused data directory or mirror) to start from
	DryRun bool          `json:"dry_run,omitempty"` // only describe the recovery
}

// BackupChoice selects the newest backup that matches, in the series that ChooseSeries returns. Each field is optional.
type BackupChoice struct {
	Of     string    `json:"of,omitempty"`     // whose backup to use: an app, or a copy such as db/0; default: the recovered copy
	Target string    `json:"target,omitempty"` // backup target to search; default: the app's own, or any if it has none
	Mesh   string    `json:"mesh,omitempty"`   // name of the mesh that made the backup; empty for this mesh
	At     time.Time `json:"at,omitzero"`      // the backup's data must not be newer than this
	ID     string    `json:"id,omitempty"`
}

// RecoverResponse names the copy that is recovered, and the data that it gets.
type RecoverResponse struct {
	Revision uint64    `json:"revision,omitempty"` // mesh revision of the recovery; 0 in a dry run
	Copy     string    `json:"copy"`
	From     string    `json:"from"` // the host that has the copy's current data
	To       string    `json:"to"`
	Taken    time.Time `json:"taken"`            // the point in time that the recovered data reflects
	Holder   string    `json:"holder,omitempty"` // the host that has the mirror or the kept data
	Backup   *Backup   `json:"backup,omitempty"`
	// Group lists the apps that stop and start with the copy, if its app is in a group.
	Group []string `json:"group,omitempty"`
	// Waits names an app in Group that has no source to recover its data from yet, and gives the remedy.
	Waits string             `json:"waits,omitempty"`
	Kept  *topology.KeptData `json:"kept,omitempty"`
	// Warnings point out that newer data exists, or that two copies might write at the same time.
	Warnings []string `json:"warnings,omitempty"`
	// Doubt lists alternative backups. It is set if the request names no backup id, and also matches backups of another
	// series or fork.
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
	// Revisions maps each copy to the number of its test restore. The result will carry that number in
	// topology.ProofStatus.Number.
	Revisions map[string]uint64 `json:"revisions"`
}
