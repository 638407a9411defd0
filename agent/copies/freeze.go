package copies

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// freezeRetry is the wait after the driver failed to apply a freeze.
const freezeRetry = time.Second

// isFrozenHard reports whether a freeze forbids all restarts of an app's copies.
func (m *Manager) isFrozenHard(app string) bool {
	return app != workload.IngressApp && m.cfg.Frozen(app).Hard
}

// syncFreezeToDriver passes each change of the hard freeze to the driver, until ctx ends. The driver must know it, because
// systemd restarts copies without asking the agent.
func (m *Manager) syncFreezeToDriver(ctx context.Context, d workload.Freezer) {
	retry := time.NewTimer(0)
	defer retry.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.freezeChanged:
		case <-retry.C:
		}
		if err := d.Freeze(ctx, m.isFrozenHard); err != nil && ctx.Err() == nil {
			m.log.Warn("pass the freeze to the driver; trying again", "error", err)
			retry.Reset(freezeRetry)
		}
	}
}

// keeperProcessFreezeState records whether a copy's keeper process was last told that a hard freeze, which forbids restarts, is in
// force. The keeper process restarts or fences the copy without the agent.
type keeperProcessFreezeState struct {
	known bool // false for an adopted keeper process, which may or may not be frozen
	hard  bool
}

// syncFreezeToKeeper passes the hard freeze to the copy's keeper process, if it has one.
func (r *runner) syncFreezeToKeeper(ctx context.Context, hard bool) {
	kept, ok := r.handle.(workload.Freezable)
	if !ok || r.keeper.known && r.keeper.hard == hard {
		return
	}
	if err := kept.Freeze(ctx, hard); err != nil {
		r.m.log.Warn("pass the freeze to a keeper; trying again", "copy", r.id.String(), "error", err)
		return
	}
	r.keeper = keeperProcessFreezeState{known: true, hard: hard}
}
