package topology

import "time"

// MirrorStatus is the state of a copy's mirror.
type MirrorStatus struct {
	// Taken is the time up to which the newest mirror has all writes, by the clock of the copy's host. Only mirrors on
	// other, reachable hosts count, and Taken is zero if there is none. Host is where that mirror is.
	Taken time.Time `json:"taken,omitzero"`
	Host  string    `json:"host,omitempty"`
	// MayLoseMS is the time span of recent writes that would be lost if the copy's host failed. It is valid only if Taken is
	// set. While sync rounds succeed, it is the age of the mirror just before the next round ends.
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
	// LastRound is set while a mirror's host fetches the last writes of a stopped copy. Behind is set if no mirror has those
	// writes.
	LastRound bool `json:"last_round,omitempty"`
	Behind    bool `json:"behind,omitempty"`
	// Emptied lists the volume directories that are empty on the copy's host, while the mirror keeps their last files.
	Emptied DirSet `json:"emptied,omitempty"`
	// LongPauseMS is how long sync rounds pause the copy, and MaxPauseMS is the limit. Both are 0 unless the pauses
	// stay above half of the limit.
	LongPauseMS int64 `json:"long_pause_ms,omitempty"`
	MaxPauseMS  int64 `json:"max_pause_ms,omitempty"`
}

// HolderStatus is the state of a copy's mirror on one of the hosts that keep it.
type HolderStatus struct {
	Host    string    `json:"host"`
	Taken   time.Time `json:"taken,omitzero"` // time of the mirror's data; zero until the first sync round completes
	Bytes   int64     `json:"bytes,omitempty"`
	PauseMS int64     `json:"pause_ms,omitempty"` // for how long the last round paused the copy
	Done    int64     `json:"done,omitempty"`     // bytes copied so far, while the first sync round runs
	Total   int64     `json:"total,omitempty"`
	Why     string    `json:"why,omitempty"`
}

// BackupStatus is the state of a copy's backups.
type BackupStatus struct {
	Target   string    `json:"target"`
	Host     string    `json:"host,omitempty"`     // the host that runs restic to make the backups
	Snapshot string    `json:"snapshot,omitempty"` // restic's id of the last backup that Host made
	Taken    time.Time `json:"taken,omitzero"`     // time of the data in the last backup
	// Pending is set from the time a backup is requested until the attempt has ended.
	Pending bool  `json:"pending,omitempty"`
	Running bool  `json:"running,omitempty"`
	Done    int64 `json:"done,omitempty"` // bytes processed so far by the running backup
	Total   int64 `json:"total,omitempty"`
	// Late is set if the backups need attention, because the last one has failed or one is overdue.
	Late      bool      `json:"late,omitempty"`
	Why       string    `json:"why,omitempty"`
	LateSince time.Time `json:"late_since,omitzero"` // when the backups became late; zero if unknown, or while a backup runs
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
