package topology

// Release describes one numbered change of a project: an apply, a rollback, or the restore of a snapshot.
type Release struct {
	Number  int            `json:"number"`
	Note    string         `json:"note,omitempty"`
	Outcome ReleaseOutcome `json:"outcome"`
	// RollbackTo is set if the release is a rollback. It is the number of the release to which the project returned.
	RollbackTo int `json:"rollback_to,omitempty"`
}

// ReleaseOutcome says how far a release has come.
type ReleaseOutcome string

// The outcomes of a release.
const (
	ReleaseUnderWay   ReleaseOutcome = "under way"
	ReleaseDone       ReleaseOutcome = "done"       // each app has proved its version, and each one-shot job has succeeded
	ReleaseFailed     ReleaseOutcome = "failed"     // an app is held or was rolled back, or a one-shot job has failed
	ReleaseSuperseded ReleaseOutcome = "superseded" // the next release began first, or the project was deleted
)
