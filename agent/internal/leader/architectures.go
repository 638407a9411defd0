package leader

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// readTimeout is how long the copies of a program wait for the leader to read its package.
const readTimeout = time.Minute

// programReader finds out which architecture each packaged program needs. It works only in a mesh whose hosts differ in
// that, because it fetches the packages. It is safe for concurrent use.
type programReader struct {
	read    func(context.Context, state.PackagedProgram) (arch string, err error)
	changed func()         // called when a read has ended
	calls   sync.WaitGroup // the reads of this term

	mu    sync.Mutex
	reads map[state.PackagedProgram]*programRead
}

type programRead struct {
	begun  time.Time
	cancel context.CancelFunc
	ended  bool
	arch   string
	err    error
}

// hasSeveralArchitectures reports whether the hosts differ in their architecture, as far as it is known.
func hasSeveralArchitectures(obs state.Observations) bool {
	first := ""
	for _, h := range obs.Hosts {
		if first == "" {
			first = h.Arch
		} else if h.Arch != "" && h.Arch != first {
			return true
		}
	}
	return false
}

// observe adds the programs to obs that copies may get: those of each app's current and stable version.
func (r *programReader) observe(obs *state.Observations, st *state.State, covers func(app string) bool, now time.Time) {
	if r.read == nil || !hasSeveralArchitectures(*obs) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	obs.Programs = map[state.PackagedProgram]state.ProgramObs{}
	for app := range st.AppEntries() {
		if !covers(app.Spec.Name) {
			continue
		}
		for _, version := range []string{app.Version, app.Stable} {
			program, ok := state.PackagedProgramOf(app.Versions[version].Run)
			if !ok {
				continue
			}
			read := r.reads[program]
			if read != nil && read.ended && read.err == nil {
				obs.Programs[program] = state.ProgramObs{Arch: read.arch}
			} else if obs.Programs[program].Arch == "" { // another app may have the same program
				unread := read == nil || !read.ended && now.Sub(read.begun) < readTimeout
				obs.Programs[program] = state.ProgramObs{Unread: unread, Arch: archOfStableCopy(*obs, st, app, program)}
			}
		}
	}
}

// archOfStableCopy returns the architecture of a host that has a copy of a program in an app's stable version, or "". With
// it, a new leader replaces lost copies before it has read their packages.
func archOfStableCopy(obs state.Observations, st *state.State, app *state.AppEntry, program state.PackagedProgram) string {
	if stable, _ := state.PackagedProgramOf(app.Versions[app.Stable].Run); stable != program {
		return ""
	}
	for _, p := range st.PlacementsOf(app.Spec.Name) {
		if host := obs.Hosts[p.Host]; p.Version == app.Stable && host.Arch != "" && !host.Emulates {
			return host.Arch
		}
	}
	return ""
}

// startReads begins to read each program of obs that is new, and forgets those that obs lacks.
func (r *programReader) startReads(ctx context.Context, obs state.Observations, now time.Time) {
	if obs.Programs == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.reads, func(program state.PackagedProgram, read *programRead) bool {
		_, needed := obs.Programs[program]
		if !needed {
			read.cancel()
		}
		return !needed
	})

	for program := range obs.Programs {
		if r.reads[program] != nil {
			continue
		}
		readCtx, cancel := context.WithCancel(ctx)
		read := &programRead{begun: now, cancel: cancel}
		r.reads[program] = read
		r.calls.Go(func() {
			defer cancel()
			arch, err := r.read(readCtx, program)

			r.mu.Lock()
			read.ended, read.arch, read.err = true, arch, err
			r.mu.Unlock()
			r.changed()
		})
	}
}

// endTerm waits for the reads, whose context has ended. It forgets those that have failed, so that a later term repeats them.
func (r *programReader) endTerm() {
	r.calls.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.reads, func(_ state.PackagedProgram, read *programRead) bool { return read.err != nil })
}
