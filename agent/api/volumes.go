package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RecoverRequest is the body of POST /v1/apps/{app}/recover, which replaces a copy's data. The new data comes from a mirror,
// a backup, or an old data directory that a host has kept.
type RecoverRequest struct {
	// WithPeers says that the app's copies are peers, and that the caller restores all of them while they are stopped. It
	// suppresses the warning about the other copies.
	WithPeers bool `json:"with_peers,omitempty"`
	// WithProject says that the caller starts the whole project from its mirrors. It suppresses the warning about the
	// project's other apps.
	WithProject bool `json:"with_project,omitempty"`

	// Host is where the copy will run. The default is the mirror's host, or for a backup the copy's current host.
	Host   string        `json:"host,omitempty"`
	Backup *BackupChoice `json:"backup,omitempty"`  // backup to restore; if no source is given, the newest mirror is used
	Kept   string        `json:"kept,omitempty"`    // id of a kept data directory or mirror to start from
	DryRun bool          `json:"dry_run,omitempty"` // only describe the recovery
}

// BackupChoice is a filter that selects the backup to restore. Every field is optional. The newest match is used. If the
// matches belong to different lineages, ChooseSeries decides between them.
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
	Holder   string    `json:"holder,omitempty"` // the host from which the data comes, unless it comes from a backup
	Backup   *Backup   `json:"backup,omitempty"`
	// Group lists the apps that stop and start with the copy, if its app is in a group.
	Group []string `json:"group,omitempty"`
	// Waits is a message for the user if the recovery is blocked: another app of the group has no data source yet. It names
	// that app and says what to do.
	Waits string             `json:"waits,omitempty"`
	Kept  *topology.KeptData `json:"kept,omitempty"`
	// Warnings point out that newer data exists, or that two copies might write at the same time.
	Warnings []string `json:"warnings,omitempty"`
	// Doubt lists other backups that the user may have meant: they fit the request too, but have a different lineage.
	// It is empty if the request gave a backup id.
	Doubt BackupDoubt `json:"doubt,omitzero"`
	// Live is true for an online restore: a database dump is loaded into the running copy, and the app's other copies
	// replicate it. Unlike in other recoveries, the old data is not kept.
	Live bool `json:"live,omitempty"`
}

// BackupResponse is the answer of POST /v1/apps/{app}/backup.
type BackupResponse struct {
	Revision uint64 `json:"revision"`
}

// VerifyResponse is the answer of POST /v1/apps/{app}/verify.
type VerifyResponse struct {
	// Revisions has the id of the proof that was requested for each copy. To find a proof's result, look for that id
	// in topology.ProofStatus.Number.
	Revisions map[string]uint64 `json:"revisions"`
}
