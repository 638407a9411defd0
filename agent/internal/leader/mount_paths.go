package leader

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// A dry run of a change ("ganglion plan") asks the hosts to check the paths that the change would mount. plannedPathTTL
	// is how long they keep checking such a path. maxPlanned limits the number of those paths.
	plannedPathTTL = time.Minute
	maxPlanned     = 1024
)

// mountPathsToReport holds the file paths, for mounts and devices, whose state the hosts are to report. It is safe for
// concurrent use.
type mountPathsToReport struct {
	mu       sync.Mutex
	revision uint64
	declared []string             // host paths mounted by the existing apps, cached for the revision above
	planned  map[string]time.Time // paths that only a plan preview has asked about, each with its expiry
}

// AskForPaths makes the hosts report on file paths that no declared app mounts yet. Each host gets the request in the
// answer to its next report.
func (l *Leader) AskForPaths(paths []string) {
	w := &l.paths
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.planned == nil || len(w.planned) > maxPlanned {
		w.planned = map[string]time.Time{}
	}
	for _, p := range paths[:min(len(paths), maxPlanned)] {
		w.planned[p] = time.Now().Add(plannedPathTTL)
	}
}

// pathsFor returns the sorted file paths that the sender of rep is to report on. It returns nil if rep already covers
// exactly those paths.
func (r *mountPathsToReport) pathsFor(st *state.State, rep peerapi.Report, now time.Time) *[]string {
	r.mu.Lock()
	if st.Revision() != r.revision {
		r.revision, r.declared = st.Revision(), state.MountedPaths(st)
	}
	maps.DeleteFunc(r.planned, func(_ string, until time.Time) bool { return now.After(until) })
	paths := slices.AppendSeq(append([]string{}, r.declared...), maps.Keys(r.planned))
	r.mu.Unlock()

	if len(paths)+len(rep.Paths) == 0 {
		return nil
	}
	allowed := rep.HostPaths.WithDefaults()
	paths = slices.DeleteFunc(paths, func(p string) bool { return !allowed.Allows(p, true) && !state.IsDevice(p) })
	slices.Sort(paths)
	paths = slices.Compact(paths)
	if slices.EqualFunc(paths, rep.Paths, func(want string, has state.HostPath) bool { return want == has.Path }) {
		return nil
	}
	return &paths
}
