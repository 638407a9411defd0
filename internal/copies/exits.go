package copies

import (
	"context"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// loadMissedExits asks the driver for the exits of jobs that ended while no agent ran.
func (m *Manager) loadMissedExits() {
	exitStore, ok := m.cfg.Driver.(workload.ExitStatusStore)
	if !ok {
		return
	}
	ends := exitStore.Ended()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.missedExits = make(map[workload.CopyID]workload.StoredExit, len(ends))
	for _, e := range ends {
		m.missedExits[e.Instance.Spec.ID] = e
	}
}

// takeMissedExit removes and returns the exit that loadMissedExits found for a copy, or nil. It is called with mu held.
func (m *Manager) takeMissedExit(id workload.CopyID) *workload.StoredExit {
	e, ok := m.missedExits[id]
	if !ok {
		return nil
	}
	delete(m.missedExits, id)
	return &e
}

// dropMissedExits discards the exits of copies that this host no longer has. It is called with mu
// held.
func (m *Manager) dropMissedExits() {
	if m.awaitingConfirmation {
		return
	}
	for id := range m.missedExits {
		if _, wanted := m.assignments[id]; !wanted {
			delete(m.missedExits, id)
			m.forgetExit(id)
		}
	}
}

func (m *Manager) forgetExit(id workload.CopyID) {
	if exitStore, ok := m.cfg.Driver.(workload.ExitStatusStore); ok {
		exitStore.Forget(id)
	}
}

// replayMissedExit feeds the supervisor an exit that happened while no agent ran, unless the
// previous agent already counted it.
func (r *runner) replayMissedExit(ctx context.Context) {
	if r.missedExit == nil {
		return
	}
	r.exitRecordKept = true
	if r.store.last.HasRecordedExitOf(r.missedExit.Instance) {
		r.releaseExitRecord()
		return
	}
	r.step(ctx, workload.Adopted{Instance: r.missedExit.Instance}, workload.Exited{Exit: r.missedExit.Exit})
}

// releaseExitRecord lets the driver forget the copy's last exit. It is called once the exit is
// saved here or no longer needed.
func (r *runner) releaseExitRecord() {
	if r.exitRecordKept {
		r.exitRecordKept = false
		r.m.forgetExit(r.id)
	}
}

// resourceReleaser lets the driver free the resources of a job that is done, has failed or is stopped, and of any copy
// that leaves the host. It belongs to the runner's goroutine.
type resourceReleaser struct {
	cfg      *Config
	released bool // the job's resources have been released since its last run
}

// releaseIfFinished lets the driver free a job's resources, once each time that the job finishes, fails or is stopped. It
// reports whether this is such a time.
func (r *resourceReleaser) releaseIfFinished(ctx context.Context, spec *workload.Spec, st workload.Status) bool {
	wasReleased := r.released
	r.released = spec.Once && (st.State == workload.StateStopped || st.State == workload.StateFailed) ||
		spec.MayEnd && st.State == workload.StateStopped && st.Completed == st.Generation
	if d, ok := r.cfg.Driver.(workload.RestartCacheReleaser); ok && r.released && !wasReleased {
		if err := d.Release(ctx, spec.ID); err != nil {
			r.cfg.Logger.Warn("release a finished job", "copy", spec.ID.String(), "error", err)
		}
	}
	return r.released && !wasReleased
}

// releaseUnassigned frees the descriptors and mounts of a copy that is no longer assigned to this host. Call it
// before the runner unregisters from the Manager. After that, a new runner could start the same copy and need them.
func (r *resourceReleaser) releaseUnassigned(ctx context.Context, id workload.CopyID) {
	if d, ok := r.cfg.Driver.(workload.RestartCacheReleaser); ok {
		if err := d.Release(ctx, id); err != nil {
			r.cfg.Logger.Warn("release a copy that has left", "copy", id.String(), "error", err)
		}
	}
}
