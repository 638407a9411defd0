package topology

// RunOutcome is how a run ended.
type RunOutcome string

// The outcomes of a run.
const (
	RunDone     RunOutcome = "done"     // its process ended with code 0
	RunFailed   RunOutcome = "failed"   // the retries ran out, or the next run became due
	RunReplaced RunOutcome = "replaced" // a new version or a requested restart superseded it
	RunStopped  RunOutcome = "stopped"  // a user stopped a scheduled app; the run is not resumed
)
