package copies

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// freezeRetry is the retry delay after the driver has failed to disable or re-enable automatic restarts.
const freezeRetry = time.Second

// exitRuleDelay is how long the restart of a copy waits for a reflex that may stop the copy because of its exit.
const exitRuleDelay = time.Second

// SetExitRules names the apps whose copies a reflex may stop when they exit, or none with nil. Only the agent restarts such a
// copy, and not before exitRuleDelay. mayStop must not block.
func (m *Manager) SetExitRules(mayStop func(app string) bool) {
	var next *func(string) bool
	if mayStop != nil {
		next = &mayStop
	}
	if m.exitRules.Swap(next) != next {
		m.NotifyFreezeChanged()
	}
}

// minRestartDelay returns the least time between the exit of an app's copy and its automatic restart.
func (m *Manager) minRestartDelay(app string) time.Duration {
	if mayStop := m.exitRules.Load(); mayStop != nil && (*mayStop)(app) {
		return exitRuleDelay
	}
	return 0
}

// onlyAgentRestarts reports whether systemd and keepers must not restart an app's copies, because of a hard freeze or a reflex.
func (m *Manager) onlyAgentRestarts(app string) bool {
	return app != workload.IngressApp && (m.cfg.Frozen(app).Hard || m.minRestartDelay(app) > 0)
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
		if err := d.Freeze(ctx, m.onlyAgentRestarts); err != nil && ctx.Err() == nil {
			m.log.Warn("pass the freeze to the driver; trying again", "error", err)
			retry.Reset(freezeRetry)
		}
	}
}

// restartFreezeState remembers whether a singleton's lease keeper was last told to suspend restarts. The lease keeper
// is a helper process that restarts the copy, and kills it when its lease expires, even without the agent.
type restartFreezeState struct {
	known          bool // whether the next field is valid; false if an earlier agent started the process
	restartsFrozen bool
}

// setSingletonRestartsFrozen disables or re-enables automatic restarts in the helper process that supervises a singleton. It does
// nothing for other copies.
func (r *runner) setSingletonRestartsFrozen(ctx context.Context, frozen bool) {
	freezable, ok := r.handle.(workload.Freezable)
	if !ok || r.restartFreeze.known && r.restartFreeze.restartsFrozen == frozen {
		return
	}
	if err := freezable.Freeze(ctx, frozen); err != nil {
		r.m.log.Warn("pass the freeze to a keeper; trying again", "copy", r.id.String(), "error", err)
		return
	}
	r.restartFreeze = restartFreezeState{known: true, restartsFrozen: frozen}
}
