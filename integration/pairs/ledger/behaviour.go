package ledger

import (
	"cmp"
	"path/filepath"
	"time"
)

// Behaviour is the first argument of the program. Each behaviour writes from the start on.
type Behaviour string

// The behaviours.
const (
	Steady  Behaviour = "steady"  // serves at once
	Slow    Behaviour = "slow"    // serves after WarmUp
	Before  Behaviour = "before"  // never serves, and succeeds after WarmUp
	Failing Behaviour = "failing" // never serves, and fails after failsAfter
)

const (
	// WarmUp is the time that a slow start takes.
	WarmUp = time.Minute

	failsAfter = 2 * time.Second
)

// The variables that an app may set.
const (
	// EnvRelease numbers the declarations of an app.
	EnvRelease = "VERSION"
	// EnvDir names the directory of an app without volumes. A relative path begins at $STATE_DIR.
	EnvDir = "LEDGER_DIR"
	// EnvPort is the port on which the program listens while it serves.
	EnvPort = "PORT_LEDGER"
)

// UseDir gives the run of an app without volumes its directory, as the volume "data". Like a database, all copies of such an app
// use the same file name. An empty dir changes nothing.
func (r *Run) UseDir(app, dir, stateDir string) {
	if dir == "" {
		return
	}
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(stateDir, dir)
	}
	r.Copy, r.Volumes, r.missingDir = app+"/0", map[string]string{"data": dir}, dir
}

// Serves reports whether the run passes its check.
func (r *Run) Serves() bool {
	return r.ticks > 0 && !r.hangs && (r.Behaviour == Steady || r.Behaviour == Slow && r.age() >= WarmUp)
}

// Works reports whether the run is in a start that uses CPU time.
func (r *Run) Works() bool { return (r.Behaviour == Slow || r.Behaviour == Before) && r.age() < WarmUp }

// Exit reports whether the run has ended by itself, and with which status.
func (r *Run) Exit() (status int, ended bool) {
	if r.Behaviour == Failing {
		return 1, r.age() >= failsAfter
	}
	return 0, r.Behaviour == Before && r.age() >= WarmUp
}

func (r *Run) age() time.Duration { return time.Since(cmp.Or(r.begun, time.Now())) }
