package copies

import (
	"context"
	"math"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// handOverIngressProcesses passes the adopted processes of the ingress to Config.Ingress, and returns the others, which are copies.
func (m *Manager) handOverIngressProcesses(adopted []workload.Handle) (rest []workload.Handle) {
	var ingress []workload.Handle
	for _, h := range adopted {
		if h.Instance().Spec.ID.App == workload.IngressApp {
			ingress = append(ingress, h)
		} else {
			rest = append(rest, h)
		}
	}
	if m.cfg.Ingress != nil {
		m.cfg.Ingress(ingress)
	}
	return rest
}

// newestGeneration returns the highest generation among the copies found running at startup. If a copy's generation is
// unknown, it returns MaxUint64. The saved assignments then count as outdated, and cannot cause that copy to be stopped.
func newestGeneration(adopted []workload.Handle) (generation uint64) {
	for _, h := range adopted {
		if g := h.Instance().Spec.Generation; g == 0 {
			return math.MaxUint64
		} else if g > generation {
			generation = g
		}
	}
	return generation
}

// assignmentsOutdated reports whether the assignments on disk predate a running copy, as when an old file was restored.
// Applying them would wrongly stop that copy. Assignments that the leader has sent or confirmed are always trusted, even if
// they look older: restoring the whole mesh from a backup lowers the Raft index. The caller holds mu.
func (m *Manager) assignmentsOutdated() bool {
	if m.confirmed || m.leases.adopted || m.index >= m.newestAdopted {
		return false
	}
	m.logOutdatedOnce.Do(func() {
		m.log.Error("the saved assignments are older than the running copies: no copy starts or stops until a leader sends assignments",
			"assignments", m.index, "newest_copy", m.newestAdopted)
	})
	return true
}

// superviseAdoptedCopies gives each adopted copy to a runner, following workload.Plan. The runner stops duplicate instances
// before it supervises the copy.
func (m *Manager) superviseAdoptedCopies(ctx context.Context, adopted []workload.Handle) {
	if len(adopted) == 0 {
		return
	}

	// The key includes the copy's id because several copies can have pid 0. That is the pid of a singleton that is in the
	// middle of a restart.
	type instance struct {
		id  workload.CopyID
		pid int
	}
	found := map[instance]workload.Handle{}
	var observed []workload.Observed
	for _, h := range adopted {
		inst := h.Instance()
		found[instance{inst.Spec.ID, inst.Pid}] = h
		observed = append(observed, workload.Observed{ID: inst.Spec.ID, Version: inst.Spec.Version, Generation: inst.Spec.Generation, Pid: inst.Pid})
	}

	main, duplicates := map[workload.CopyID]workload.Handle{}, map[workload.CopyID][]workload.Handle{}
	for _, op := range workload.Plan(m.desiredCopies(), observed) {
		if h := found[instance{op.ID, op.Pid}]; h != nil {
			m.log.Info("adopt", "copy", op.ID.String(), "pid", op.Pid, "then", string(op.Kind), "why", op.Why)
			if op.Kind == workload.OpStop {
				duplicates[op.ID] = append(duplicates[op.ID], h)
			} else {
				main[op.ID] = h
			}
		}
	}
	for id := range duplicates {
		// All processes of this copy must stop. A runner needs a main process, so give it one of them; it will stop that one
		// too.
		if main[id] == nil {
			main[id], duplicates[id] = duplicates[id][0], duplicates[id][1:]
		}
	}

	for id, h := range main {
		r := m.newRunner(id, h, duplicates[id])
		if r.net.Namespace != "" {
			m.networksInUse[id] = r.net.netClaim
		}
		m.launchRunner(ctx, r)
	}
}

// desiredCopies lists the copies that should be on this host. It is called with mu held.
func (m *Manager) desiredCopies() (list []workload.Desired) {
	for _, assigned := range m.assignments {
		assigned = m.effectiveAssignment(assigned)
		list = append(list, workload.Desired{
			ID: assigned.id, Version: assigned.target.Version, Generation: assigned.target.Generation,
			Stopped: assigned.target.Stopped != "", Continues: assigned.target.Continues,
		})
	}
	return list
}
