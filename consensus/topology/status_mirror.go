package topology

import "time"

// MirrorStatus is the state of a copy's mirror.
type MirrorStatus struct {
	// Taken is the time up to which the newest mirror on another host that answers has all writes,
	// by the home's clock; zero: there is none. Host holds that mirror.
	Taken time.Time `json:"taken,omitzero"`
	Host  string    `json:"host,omitempty"`
	// MayLoseMS is how much of its last writes the copy would lose with its home, if Taken is set.
	// While rounds succeed, it is the age of the mirror just before the next one ends.
	MayLoseMS int64 `json:"may_lose_ms,omitempty"`
	// Late is set if a person should look, because a mirror is old or cannot be made. Why is the
	// reason; it may be set earlier.
	Late    bool           `json:"late,omitempty"`
	Why     string         `json:"why,omitempty"`
	Holders []HolderStatus `json:"holders,omitempty"`
	// LateSince is when it became late, if that is known. Short is set if it is only late for lack of holders.
	LateSince time.Time `json:"late_since,omitzero"`
	Short     bool      `json:"short,omitempty"`
	// LastRound is set while a holder fetches the last writes of a stopped copy. Behind is set if
	// no holder has them.
	LastRound bool `json:"last_round,omitempty"`
	Behind    bool `json:"behind,omitempty"`
	// Emptied lists the directories of volumes that are empty at the home, and have their last files in the mirror.
	Emptied DirSet `json:"emptied,omitempty"`
	// LongPauseMS is the pause that rounds need, if that stays above half of MaxPauseMS. Else both are 0.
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
	// Late is set if a person should look, because the last backup has failed or one is overdue.
	Late      bool      `json:"late,omitempty"`
	Why       string    `json:"why,omitempty"`
	LateSince time.Time `json:"late_since,omitzero"` // zero: not known, or a backup runs
	// Database is a file that looks like that of a database, among files that were saved while in use.
	Database string `json:"database,omitempty"`
}
