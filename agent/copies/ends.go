package copies

import (
	"context"

	"github.com/ganglion-mesh/ganglion/workload"
)

// takeEnds asks the driver for the exits of jobs that ended while no agent ran.
func (m *Manager) takeEnds() {
	keeps, ok := m.cfg.Driver.(workload.Ends)
	if !ok {
		return
	}
	ends := keeps.Ended()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ends = make(map[workload.CopyID]workload.End, len(ends))
	for _, e := range ends {
		m.ends[e.Instance.Spec.ID] = e
	}
}

// takeEnd removes and returns the exit that takeEnds found for a copy, or nil. It is
// called with mu held.
func (m *Manager) takeEnd(id workload.CopyID) *workload.End {
	e, ok := m.ends[id]
	if !ok {
		return nil
	}
	delete(m.ends, id)
	return &e
}

// dropEnds discards the exits of copies that this host no longer has. It is called with mu
// held.
func (m *Manager) dropEnds() {
	if m.waiting {
		return
	}
	for id := range m.ends {
		if _, wanted := m.orders[id]; !wanted {
			delete(m.ends, id)
			m.forgetEnd(id)
		}
	}
}

func (m *Manager) forgetEnd(id workload.CopyID) {
	if keeps, ok := m.cfg.Driver.(workload.Ends); ok {
		keeps.Forget(id)
	}
}

// replayEnd feeds the supervisor an exit that happened while no agent ran, unless the
// previous agent already counted it.
func (r *runner) replayEnd(ctx context.Context) {
	if r.end == nil {
		return
	}
	r.endKept = true
	if r.memory.last.Knows(r.end.Instance) {
		r.releaseEnd()
		return
	}
	r.step(ctx, workload.Adopted{Instance: r.end.Instance}, workload.Exited{Exit: r.end.Exit})
}

// releaseEnd lets the driver forget the copy's last exit. It is called once the exit is
// saved here or no longer needed.
func (r *runner) releaseEnd() {
	if r.endKept {
		r.endKept = false
		r.m.forgetEnd(r.id)
	}
}

// releaser lets the driver free the resources of a job that is done, has failed or is stopped,
// and of a copy of an image that leaves the host. It belongs to the runner's goroutine.
type releaser struct {
	cfg      *Config
	released bool // since the last run
	image    bool // the copy has run an image
}

// update releases a job once each time that it comes to rest.
func (r *releaser) update(ctx context.Context, spec *workload.Spec, st workload.Status) {
	was := r.released
	r.image = r.image || spec.Container != nil
	r.released = spec.Once && (st.State == workload.StateStopped || st.State == workload.StateFailed) ||
		spec.MayEnd && st.State == workload.StateStopped && st.Completed == st.Generation
	if d, ok := r.cfg.Driver.(workload.Releaser); ok && r.released && !was {
		if err := d.Release(ctx, spec.ID); err != nil {
			r.cfg.Logger.Warn("release a finished job", "copy", spec.ID.String(), "error", err)
		}
	}
}

// leave releases the mounts and the scratch files of an image, whose copy is no longer wanted
// here. It must precede the runner's retirement, after which another runner may start the copy.
func (r *releaser) leave(ctx context.Context, id workload.CopyID) {
	if d, ok := r.cfg.Driver.(workload.Releaser); ok && r.image {
		if err := d.Release(ctx, id); err != nil {
			r.cfg.Logger.Warn("release the image of a copy", "copy", id.String(), "error", err)
		}
	}
}
