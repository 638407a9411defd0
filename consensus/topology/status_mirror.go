package topology

import "time"

// MirrorStatus is the state of a copy's mirror.
type MirrorStatus struct {
	// Taken is the time up to which the newest mirror has all writes, by the home's clock. Only mirrors on other hosts
	// that answer count, and Taken is zero if there is none. Host holds that mirror.
	Taken time.Time `json:"taken,omitzero"`
	Host  string    `json:"host,omitempty"`
	// MayLoseMS is the time span of recent writes that would be lost if the copy's home failed. It is valid only if
	// Taken is set. While sync rounds succeed, it is the age of the mirror just before the next round ends.
	MayLoseMS int64 `json:"may_lose_ms,omitempty"`
	// Late is set if the mirror needs attention, because it is too old or cannot be made. Why gives the reason, and may
	// be set before Late is.
	Late    bool           `json:"late,omitempty"`
	Why     string         `json:"why,omitempty"`
	Holders []HolderStatus `json:"holders,omitempty"`
	// LateSince is when the mirror became late, if that is known. Short is set if the mirror is current, but on fewer
	// hosts than declared.
	LateSince time.Time `json:"late_since,omitzero"`
	Short     bool      `json:"short,omitempty"`
	// LastRound is set while a holder fetches the last writes of a stopped copy. Behind is set if no holder has those
	// writes.
	LastRound bool `json:"last_round,omitempty"`
	Behind    bool `json:"behind,omitempty"`
	// Emptied lists the volume directories that are empty at the home, while the mirror keeps their last files.
	Emptied DirSet `json:"emptied,omitempty"`
	// LongPauseMS is how long sync rounds pause the copy, and MaxPauseMS is the limit. Both are 0 unless the pauses
	// stay above half of the limit.
	LongPauseMS int64 `json:"long_pause_ms,omitempty"`
	MaxPauseMS  int64 `json:"max_pause_ms,omitempty"`
}

// HolderStatus is the state of the mirror on one holder.
type HolderStatus struct {
	Host    string    `json:"host"`
	Taken   time.Time `json:"taken,omitzero"` // zero: no round is complete
	Bytes   int64     `json:"bytes,omitempty"`
	PauseMS int64     `json:"pause_ms,omitempty"` // for how long the last round paused the copy
	Done    int64     `json:"done,omitempty"`     // bytes of the first round, while it runs
	Total   int64     `json:"total,omitempty"`
	Why     string    `json:"why,omitempty"`
}

// BackupStatus is the state of a copy's backups.
type BackupStatus struct {
	Target   string    `json:"target"`
	Host     string    `json:"host,omitempty"`     // runs restic
	Snapshot string    `json:"snapshot,omitempty"` // restic's id of the last backup by that host
	Taken    time.Time `json:"taken,omitzero"`     // the time of its content
	// Pending is set from a request until its attempt has ended.
	Pending bool  `json:"pending,omitempty"`
	Running bool  `json:"running,omitempty"`
	Done    int64 `json:"done,omitempty"` // bytes, while one runs
	Total   int64 `json:"total,omitempty"`
	// Late is set if the backups need attention, because the last one has failed or one is overdue.
	Late      bool      `json:"late,omitempty"`
	Why       string    `json:"why,omitempty"`
	LateSince time.Time `json:"late_since,omitzero"` // zero: not known, or a backup runs
	// Database names a file that looks like a database file, if the last backup read files that were in use.
	Database string `json:"database,omitempty"`
	// Vanished describes the files that were removed or renamed during the last backup.
	Vanished string `json:"vanished,omitempty"`

	Proof ProofStatus `json:"proof,omitzero"`

	// Series is the lineage of the backups. It is set only for an app with peers, which has one dump for all its
	// copies.
	Series Lineage    `json:"series,omitempty"`
	Load   LoadStatus `json:"load,omitzero"`
	// Overwrites is set if a restore would load a dump over the data of peers or of another app. Such a backup is no remedy
	// for a lost copy.
	Overwrites bool `json:"overwrites,omitempty"`
}
