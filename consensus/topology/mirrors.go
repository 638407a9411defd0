package topology

import "time"

// MirrorStatus is the state of a copy's mirror.
type MirrorStatus struct {
	// Taken is the time up to which the newest mirror has all writes, by the clock of the copy's host. Only mirrors on
	// other, reachable hosts count, and Taken is zero if there is none. Host is where that mirror is.
	Taken time.Time `json:"taken,omitzero"`
	Host  string    `json:"host,omitempty"`
	// MayLoseMS is the recovery point: how many milliseconds of writes could be lost if the copy's host failed. For a
	// healthy mirror this is the worst case, reached just before an update completes. It is meaningful only if a usable
	// mirror exists.
	MayLoseMS int64 `json:"may_lose_ms,omitempty"`
	// Late is true if the mirror needs attention, because it is too old or cannot be created. The Why field describes the
	// problem. It can also describe a recent problem that is not yet serious.
	Late    bool           `json:"late,omitempty"`
	Why     string         `json:"why,omitempty"`
	Holders []HolderStatus `json:"holders,omitempty"`
	// LateSince is when the mirror became overdue, or zero if that is unknown. The Short flag marks a milder problem: the
	// data is mirrored and up to date, but on fewer hosts than requested.
	LateSince time.Time `json:"late_since,omitzero"`
	Short     bool      `json:"short,omitempty"`
	// LastRound and Behind concern the final writes of a copy that has stopped. The first is true while those writes are
	// being copied to a mirror. The second is true if no mirror has them.
	LastRound bool `json:"last_round,omitempty"`
	Behind    bool `json:"behind,omitempty"`
	// Emptied lists the volume directories that are empty on the copy's host, while the mirror keeps their last files.
	Emptied DirSet `json:"emptied,omitempty"`
	// LongPauseMS and MaxPauseMS warn that the copy is frozen for too long during each round. They hold the measured
	// pause and the configured limit. They are set only while pauses keep exceeding half of that limit.
	LongPauseMS int64 `json:"long_pause_ms,omitempty"`
	MaxPauseMS  int64 `json:"max_pause_ms,omitempty"`
	// Apart is why the mirror no longer shows the same instant as the other mirrors of its project.
	Apart string `json:"apart,omitempty"`
}

// HolderStatus is the state of a copy's mirror on one of the hosts that keep it.
type HolderStatus struct {
	Host    string    `json:"host"`
	Taken   time.Time `json:"taken,omitzero"` // time of the mirror's data; zero until the first update completes
	Bytes   int64     `json:"bytes,omitempty"`
	PauseMS int64     `json:"pause_ms,omitempty"` // how long the copy was frozen during the last round
	Done    int64     `json:"done,omitempty"`     // bytes copied so far, while the first update runs
	Total   int64     `json:"total,omitempty"`
	Why     string    `json:"why,omitempty"`
	Lacks   string    `json:"lacks,omitempty"` // what the host lacks to run the app, as in `the user "shop"`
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
	// Retired is set if a lower count has removed the copy, and it has nothing to back up: its backup is a dump, or it has never
	// had one. A backup, proof or restore of the whole app leaves it out.
	Retired bool `json:"retired,omitempty"`

	Proof ProofStatus `json:"proof,omitzero"`

	// Series is the id under which the dumps of a clustered database are filed, whichever copy makes them. It is empty for
	// apps whose copies are backed up separately.
	Series Lineage    `json:"series,omitempty"`
	Load   LoadStatus `json:"load,omitzero"`
	// Overwrites is true if restoring this backup would replace more than this copy's data. That is the case for the dump of
	// a whole database cluster, or of another app. Such a restore must not be suggested for one lost copy, because it would
	// roll back healthy data too.
	Overwrites bool `json:"overwrites,omitempty"`
}
