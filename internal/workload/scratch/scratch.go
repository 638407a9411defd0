// Package scratch keeps the scratch files of copies, which are the files that a copy of an image writes outside of its
// volumes. It decides when they are dropped, and measures them. Drivers only mount the directory that Store.Dir names.
package scratch

import "github.com/ganglion-mesh/ganglion/internal/workload"

// Cause is the reason for which scratch files are dropped.
type Cause string

// The causes.
const (
	Update    Cause = "update"     // the copy starts with another version
	Left      Cause = "left"       // the copy has moved to another host, or was removed
	CrashLoop Cause = "crash_loop" // the copy keeps crashing, and its files may be the reason
	RunEnded  Cause = "run_ended"  // the files belong to one run of a job or of a one-off command
)

// Owner is the latest instance of a copy that has run on its scratch files. The zero Owner is unknown.
type Owner struct {
	Version    string `json:"version"`
	Generation uint64 `json:"generation"`
}

// Start describes the next start of a copy.
type Start struct {
	Owner
	Reload    workload.ReloadPolicy // the generations that could reach this one without a restart
	OneRun    bool                  // the copy is a job or a one-off command
	NewApp    bool                  // the app was deleted and declared again since the owner ran
	CrashLoop bool
}

// DropCause returns why the owner's files must be dropped before a start, or "" if they stay. They stay as long as the
// version does. A version that needs no restart, such as a secret with on_change = "signal", counts as the same.
func (o Owner) DropCause(next Start) Cause {
	switch {
	case next.OneRun && o.Generation != next.Generation:
		return RunEnded
	case next.NewApp:
		return Left
	case o.Version != next.Version && !next.Reload.Allows(o.Generation, next.Generation):
		return Update
	case next.CrashLoop:
		return CrashLoop
	}
	return ""
}
