package topology

import "time"

// ChoreKind names a recurring maintenance task that the leader runs on a backup repository.
type ChoreKind string

// The recurring tasks that the leader runs on a backup target.
const (
	ChoreCheck ChoreKind = "check" // remove old backups, and check the repository
	ChoreMesh  ChoreKind = "mesh"  // back up the mesh's own snapshot
)

// LoadResult is the outcome of the last load of a dump into an app.
type LoadResult struct {
	Number uint64 `json:"number,omitempty"` // the state revision at which the load of the dump began
	Why    string `json:"why,omitempty"`    // why the load of the dump failed; empty if it succeeded
}

// LoadStatus describes the last finished load of a dump into an app, and the load in progress.
type LoadStatus struct {
	LoadResult
	RunsIn string `json:"runs_in,omitempty"` // name of the copy in which a dump load is running; empty if there is none
}

// ProofStatus is the state of the proofs of a copy's backups.
type ProofStatus struct {
	RunsOn string `json:"runs_on,omitempty"` // the host on which a proof is running now
	Number uint64 `json:"number,omitempty"`  // identifies the last completed proof, by the state revision at its start

	// The fields below describe the last proof that passed.
	Proved    time.Time `json:"proved,omitzero"`
	Snapshot  string    `json:"snapshot,omitempty"`
	RestoreMS int64     `json:"restore_ms,omitempty"`
	FilesOnly string    `json:"files_only,omitempty"` // why the proof only restored and compared files, without starting a copy
	// FilesTested is set if verify.command has passed on the restored files.
	FilesTested bool `json:"files_tested,omitempty"`

	// Skipped is set if the last proof did not run the declared verify.command. It says why the app was not started.
	Skipped string `json:"skipped,omitempty"`

	// The fields below are set if the last proof failed.
	Failed time.Time `json:"failed,omitzero"`
	Why    string    `json:"why,omitempty"`
}
