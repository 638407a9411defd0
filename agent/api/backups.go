package api

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// BackupQuery selects backups. An empty Target or Of matches all backups; an empty Mesh means this mesh.
type BackupQuery struct {
	Target string
	Of     string // an app, or a copy as in db/0
	Mesh   string // name of the mesh that made the backups; empty for this mesh
}

// Backups is the answer of GET /v1/backups.
type Backups struct {
	Targets []BackupTarget `json:"targets"`
	Backups []Backup       `json:"backups"` // oldest first
}

// Backup is one restic snapshot in a target.
type Backup struct {
	Target string    `json:"target"`
	ID     string    `json:"id"`
	Copy   string    `json:"copy,omitempty"`  // the copy that was backed up; empty for a backup of the mesh's own state
	Taken  time.Time `json:"taken"`           // the point in time that the backed-up data reflects
	Bytes  int64     `json:"bytes,omitempty"` // size of the backup; unknown with restic before 0.17
	UID    int       `json:"uid"`             // owner of the copy's directory
	GID    int       `json:"gid"`

	// Backups made by earlier releases lack Lineage and OnDisk.
	Lineage topology.Lineage `json:"lineage,omitempty"`
	OnDisk  int64            `json:"on_disk,omitempty"` // disk usage of the data in bytes, without the holes of sparse files

	Dump bool `json:"dump,omitempty"` // the backup holds the output of a dump command instead of files

	// Backups made by releases before 0.5 lack MeshID and Volumes.
	MeshID  string          `json:"mesh_id,omitempty"`
	Volumes topology.DirSet `json:"volumes,omitempty"`

	// Foreign is set if another mesh made the backup, and this mesh was not recovered from that one.
	Foreign bool `json:"foreign,omitempty"`
	// Expired is set if the retention policy no longer covers the backup. The next maintenance run on the target will delete
	// it.
	Expired bool `json:"expired,omitempty"`
	// ProofFailed is set if the last proof of this backup has failed.
	ProofFailed bool `json:"proof_failed,omitempty"`
}

// BackupTarget is the state of a backup target.
type BackupTarget struct {
	Name        string   `json:"name"`
	Error       string   `json:"error,omitempty"`        // why its backups could not be listed
	OtherMeshes []string `json:"other_meshes,omitempty"` // the other meshes that have backups in the target

	Chores []BackupChore `json:"chores,omitempty"`
}

// BackupChore is the state of one kind of periodic work that the leader does on a backup target.
type BackupChore struct {
	Target    string             `json:"target"`
	Kind      topology.ChoreKind `json:"kind"`
	Running   bool               `json:"running,omitempty"`
	Done      time.Time          `json:"done,omitzero"`  // when the last successful run ended
	Tried     time.Time          `json:"tried,omitzero"` // the end of the last attempt
	Next      time.Time          `json:"next"`
	Successes int                `json:"successes"`
	Failures  int                `json:"failures"`            // failed runs since the last success or the last change of the target
	Why       string             `json:"why,omitempty"`       // why the last attempt failed
	Late      bool               `json:"late,omitempty"`      // its scheduled time passed hours ago without a success
	LateSince time.Time          `json:"late_since,omitzero"` // roughly when this maintenance task began to fail or became overdue
}

// Trouble reports whether the backup maintenance task has failed or is overdue.
func (c BackupChore) Trouble() bool { return c.Why != "" || c.Late }

// CheckRequest is the body of POST /v1/backup-targets/{name}/check.
type CheckRequest struct {
	ReadAll bool `json:"read_all,omitempty"` // verify all data in the repository, instead of only a part
}

// CheckReport is the answer of GET /v1/backup-targets/{name}/check: the result of the current leader's last check of the
// target. It is zero if that leader has run no check.
type CheckReport struct {
	Parts   int      `json:"parts,omitempty"`   // how much data was verified: 10 means a tenth of the repository
	Copies  int      `json:"copies,omitempty"`  // the number of copies whose last backup the check found
	Removed []Backup `json:"removed,omitempty"` // the backups that the check removed, oldest first
}

// BackupDoubt explains why the backup chosen for a restore may be the wrong one. A copy's backups do not always form a
// single history. A new history, called a series, begins whenever the copy starts with empty data. A series forks when an
// older backup is restored and the copy writes again. Backups from releases that recorded no lineage count as one more
// series.
type BackupDoubt struct {
	Others []Backup `json:"others,omitempty"` // newest backup of each alternative lineage, oldest first
	// Forks lists the ids of the alternative backups that share an ancestor with the chosen backup, but have diverged from
	// it.
	Forks []string `json:"forks,omitempty"`
	// MayBeEmpty warns that the chosen backup may contain no real data. The copy started over with an empty volume, and this
	// is its first backup since, normally taken right after the start. Backups of the copy's previous data also exist.
	MayBeEmpty bool `json:"may_be_empty,omitempty"`
}

// CheckDefault refuses to restore the chosen backup by default if it may be empty.
func (d BackupDoubt) CheckDefault(chosen Backup) error {
	if !d.MayBeEmpty || len(d.Others) == 0 {
		return nil
	}
	return Errorf(CodeInvalid, "restore %s: its only backup since it began anew may be empty; "+
		"say which data you want with --at, or restore the copy with --id %s (before) or --id %s (since)",
		clip.Text(chosen.Copy), d.Others[len(d.Others)-1].ID, chosen.ID)
}

// Warnings returns one warning for each alternative to the chosen backup, with a hint on how to restore that one instead.
func (d BackupDoubt) Warnings() (out []string) {
	for _, b := range d.Others {
		what := "of other data under the same name"
		switch {
		case b.Foreign:
			what = "by another mesh with the same name"
		case slices.Contains(d.Forks, b.ID):
			what = "of a fork, with writes that the chosen backup lacks"
		case b.Lineage == "":
			what = "by an earlier release, which may be of other data"
		}
		out = append(out, fmt.Sprintf("%s also has backups %s; the last is of %s, and backup restore takes it with --id %s",
			clip.Text(b.Copy), what, b.Taken.UTC().Format(time.RFC3339), b.ID))
	}
	return out
}
