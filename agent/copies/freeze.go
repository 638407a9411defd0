package copies

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// freezeRetry is the retry delay after the driver has failed to disable or re-enable automatic restarts.
const freezeRetry = time.Second

// isFrozenHard reports whether a freeze forbids all restarts of an app's copies.
func (m *Manager) isFrozenHard(app string) bool {
	return app != workload.IngressApp && m.cfg.Frozen(app).Hard
}

// syncFreezeToDriver disables and re-enables the driver's automatic restarts as an operator forbids or allows them
// ("ganglion freeze --hard"). This is needed because systemd restarts copies without asking the agent. It runs until ctx
// ends.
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

// keeperProcessFreezeState remembers whether a singleton's lease keeper was last told to suspend restarts. The lease keeper
// is a helper process that restarts the copy, and kills it when its lease expires, even without the agent.
type keeperProcessFreezeState struct {
	known bool // whether the next field is valid; false if an earlier agent started the process
	hard  bool
}

// syncFreezeToKeeper disables or re-enables automatic restarts in the helper process that supervises a singleton. It does
// nothing for other copies.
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
