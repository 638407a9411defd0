package topology

import "time"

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
