package copies

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// copyOnOldDataDir is an adopted copy that still writes to a data_dir that was moved or
// replaced.
type copyOnOldDataDir struct {
	pid int
	why string
}

const (
	displacedWhy   = "the copy needs a restart because data_dir was moved or replaced: "
	displacedRetry = 10 * time.Second
)

// findCopiesOnOldDataDir asks the driver which adopted copies still write to a data_dir that was moved or replaced, and
// records them in m.displaced.
func (m *Manager) findCopiesOnOldDataDir(adopted []workload.Handle) {
	f, ok := m.cfg.Driver.(workload.StrayProcessFinder)
	if !ok {
		return
	}
	displaced := f.Displaced()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.displaced = map[workload.CopyID]copyOnOldDataDir{}
	for _, h := range adopted {
		inst := h.Instance()
		if why := displaced[inst.Spec.ID]; why != "" {
			m.displaced[inst.Spec.ID] = copyOnOldDataDir{inst.Pid, displacedWhy + why}
		}
	}
}

// cleanUpAfterAdoption ends the leftover processes of copies that this host no longer has, and restarts the copies that
// still write to a former data_dir. It runs once, after the mesh has confirmed the assignments.
func (m *Manager) cleanUpAfterAdoption(ctx context.Context) {
	f, ok := m.cfg.Driver.(workload.StrayProcessFinder)
	if !ok {
		return
	}
	if err := f.EndLeftovers(ctx, m.hasCopy); err != nil && ctx.Err() == nil {
		m.log.Warn("end orphans of copies that this host no longer has", "error", err)
	}

	// Apps are restarted in parallel, and the copies of each app one after the other.
	m.mu.Lock()
	ids := slices.SortedFunc(maps.Keys(m.displaced), workload.CopyID.Compare)
	m.mu.Unlock()
	var apps sync.WaitGroup
	for len(ids) > 0 {
		n := 1
		for n < len(ids) && ids[n].App == ids[0].App {
			n++
		}
		same := ids[:n]
		apps.Go(func() { m.restartCopiesOnOldDataDir(ctx, same) })
		ids = ids[n:]
	}
	apps.Wait()
}

// hasCopy reports whether a copy is assigned to this host or has a runner.
func (m *Manager) hasCopy(id workload.CopyID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, wanted := m.assignments[id]
	return wanted || m.runners[id] != nil || m.oneOffIDs[id]
}

// restartCopiesOnOldDataDir restarts one app's copies that still write to a former data_dir. It waits for each to be ready
// before restarting the next. If one fails, the rest keep running and are reported as needing a restart. Jobs are not
// restarted.
func (m *Manager) restartCopiesOnOldDataDir(ctx context.Context, ids []workload.CopyID) {
	for _, id := range ids {
		restarted := false
		for {
			why, needsRestart := m.usesOldDataDir(id)
			if !needsRestart {
				break
			}
			restarted = true
			if err := m.Restart(ctx, id, why, false, func() error { return nil }); err == nil {
				break
			} else if ctx.Err() == nil {
				m.log.Warn("restart a copy that writes to a former data_dir; trying again", "copy", id.String(), "error", err)
			}
			if !sleep.For(ctx, displacedRetry) {
				return
			}
		}
		if restarted && !m.awaitReady(ctx, id) {
			return
		}
	}
}

// usesOldDataDir reports whether a copy still runs the process that writes to a former data_dir, and should be restarted.
func (m *Manager) usesOldDataDir(id workload.CopyID) (why string, needsRestart bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, s := m.runners[id], m.displaced[id]
	if r == nil || r.published.st.Instance == nil || r.published.st.Instance.Pid != s.pid || m.assignments[id].spec.Once {
		return "", false
	}
	return s.why, true
}

// awaitReady waits until a copy is ready, stopped or gone. It returns false if the copy
// fails or ctx ends.
func (m *Manager) awaitReady(ctx context.Context, id workload.CopyID) bool {
	for {
		changed := m.Changed()
		reports := m.Reports()
		i := slices.IndexFunc(reports, func(r CopyReport) bool { return r.ID == id })
		switch {
		case i < 0 || reports[i].Ready || reports[i].State == topology.CopyStopped:
			return true
		case reports[i].Failed:
			return false
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
