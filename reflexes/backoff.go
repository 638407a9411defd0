package reflexes

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// targetState holds the back-off and the health of one target of actions. All rules that act on the target share it.
type targetState struct {
	target       Target
	variables    variableStore // used to look up the target's health
	streak       int           // number of actions since the target last stayed healthy for stablePeriod
	activeAction ActionID      // the action that is under way or proposed; 0 if there is none
	actor        *ruleInstance
	lastAction   Uptime // when the last action ended, or began if it is still under way
	nextAllowed  Uptime // the earliest time for the next action
	healthySince Uptime // since when the target has been healthy without a break; unset if it is not
	restartedAt  Uptime // when something other than a rule last restarted the target; unset if never
	stableAt     Uptime // when the target last completed stablePeriod of unbroken health; unset if never
}

// hasHealthVariable reports whether a known variable shows the target's health.
func (t *targetState) hasHealthVariable() bool { return t.variables.healthVariableOf(t.target) != nil }

// healthyFor reports whether the target has been healthy for d, or has no variable that shows its health.
func (t *targetState) healthyFor(now Uptime, d time.Duration) bool {
	return !t.hasHealthVariable() || t.healthySince != unset && now-t.healthySince >= d
}

// recordHealth records whether the target is healthy. Only a whole stable period of health resets the back-off.
func (t *targetState) recordHealth(now Uptime, healthy bool) {
	switch {
	case healthy && t.healthySince == unset:
		t.healthySince = now
	case !healthy:
		t.resetBackoffIfStable(now)
		t.healthySince = unset
	}
}

// resetBackoffIfStable resets the back-off if the target has been healthy for a stable period.
func (t *targetState) resetBackoffIfStable(now Uptime) {
	if t.healthySince != unset && now-t.healthySince >= stablePeriod {
		t.streak, t.nextAllowed, t.stableAt = 0, 0, now
	}
}

// countAction counts an action at now, and sets the back-off before the next one.
func (t *targetState) countAction(now Uptime, jitterSeed uint64) {
	t.resetBackoffIfStable(now)
	t.streak++
	t.lastAction = now
	t.nextAllowed = now + backoff(t.streak, jitter(jitterSeed, t.target, t.streak))
	if t.healthySince != unset {
		t.healthySince = now // each action restarts the healthy period that resets the back-off
	}
}

// nextRestartAllowed returns when a rule may restart the target after it has exited. The copy's supervisor restarts it too,
// with a similar back-off, so a restart by either one delays the next restart by the other.
func (t *targetState) nextRestartAllowed(jitterSeed uint64) Uptime {
	if t.streak == 0 || t.restartedAt == unset {
		return t.nextAllowed
	}
	return max(t.nextAllowed, t.restartedAt+backoff(t.streak, jitter(jitterSeed, t.target, t.streak)))
}

// backoff returns the wait after the given number of consecutive actions. The jitter, from 0 to 1, shortens the wait by up
// to 50%. At maxBackoff it shortens it by at most 2.5%, so that a copy in a long crash loop is not restarted needlessly
// often.
func backoff(streak int, jitter float64) time.Duration {
	wait := doubling.Nth(streak-1, firstBackoff, maxBackoff)
	if wait == maxBackoff {
		return maxBackoff - time.Duration(jitter*float64(maxBackoff)/40)
	}
	return wait - time.Duration(jitter*float64(wait)/2)
}

// jitter returns a deterministic pseudo-random number from 0 to 1.
func jitter(seed uint64, t Target, n int) float64 {
	h := seed ^ uint64(t.Scope)<<56 ^ uint64(n)*0x9e3779b97f4a7c15
	for i := range len(t.Name) {
		h = (h ^ uint64(t.Name[i])) * 0x100000001b3
	}
	h ^= h >> 31
	h *= 0xbf58476d1ce4e5b9
	h ^= h >> 29
	return float64(h>>11) / (1 << 53)
}

// actionTargetTable keeps the targets and their back-offs.
type actionTargetTable struct {
	variables variableStore
	seed      uint64                  // the seed of the back-off jitter
	known     map[Target]bool         // the targets for which rules are evaluated
	states    map[Target]*targetState // back-off and health of each target that actions are aimed at
}

// state returns the state of a target, and creates it if needed.
func (tt *actionTargetTable) state(t Target) *targetState {
	ts := tt.states[t]
	if ts == nil {
		ts = &targetState{target: t, variables: tt.variables, lastAction: unset, healthySince: unset, stableAt: unset, restartedAt: unset}
		if c := tt.variables.healthVariableOf(t); c != nil {
			if healthy, _ := c.indicatesHealth(); healthy {
				ts.healthySince = max(c.observedAt, 0) // the target was healthy before its state was created
			}
		}
		tt.states[t] = ts
	}
	return ts
}

// recordExternalRestart records when a copy was restarted by something other than a reflex rule. It detects this by a rise
// in the copy's restart count. Call it before the new reading is stored.
func (tt *actionTargetTable) recordExternalRestart(now Uptime, variable *variableState, reading *Reading, value Value) {
	if variable.id != AppRestarts || reading.Cause.Kind == CauseAct || !variable.value.Known() || value.AsInt() <= variable.value.AsInt() {
		return
	}
	if t := tt.states[variable.target]; t != nil {
		t.restartedAt = now
	}
}

// recordHealthChange passes a change of health on to the target's back-off.
func (tt *actionTargetTable) recordHealthChange(now Uptime, variable *variableState) {
	healthy, ok := variable.indicatesHealth()
	if t := tt.states[variable.target]; t != nil && ok {
		t.recordHealth(now, healthy)
	}
}

// checkActionBlocked returns why and until when actions on a target are blocked. A copy can also be blocked through its app, and
// an app through its copies. These indirect blocks do not apply to the restart of a copy that has exited.
func (tt *actionTargetTable) checkActionBlocked(now Uptime, inst *ruleInstance, ts *targetState) (Reason, Uptime) {
	r, until := tt.checkBusyOrInBackoff(now, inst, ts)
	if r != ReasonNone || inst.currentStep().restartsExitedCopy {
		return r, until
	}

	switch ts.target.Scope {
	case ScopeCopy:
		if appState := tt.states[Target{ScopeApp, ts.target.app()}]; appState != nil {
			return tt.checkBusyOrInBackoff(now, inst, appState)
		}
	case ScopeApp:
		return tt.checkCopiesBusyOrInBackoff(now, inst, ts.target.Name)
	}
	return ReasonNone, 0
}

// checkCopiesBusyOrInBackoff checks whether an action on a whole app must wait because of earlier actions on its copies. It
// returns the reason and the time to retry. The action waits if any copy has a running or just finished action. It also
// waits if all copies are in back-off. One crash-looping copy therefore does not delay the repair of the others.
func (tt *actionTargetTable) checkCopiesBusyOrInBackoff(now Uptime, inst *ruleInstance, app string) (reason Reason, until Uptime) {
	free, soonest := false, never
	for t := range tt.known {
		if t.Scope != ScopeCopy || t.app() != app {
			continue
		}
		r, at := ReasonNone, Uptime(0)
		if ts := tt.states[t]; ts != nil {
			r, at = tt.checkBusyOrInBackoff(now, inst, ts)
		}
		switch r {
		case ReasonNone:
			free = true
		case ReasonBackoff:
			soonest = min(soonest, at)
		default:
			if at > until || at == until && r < reason {
				reason, until = r, at
			}
		}
	}

	if reason == ReasonNone && !free && soonest != never {
		return ReasonBackoff, soonest
	}
	return reason, until
}

// checkBusyOrInBackoff checks whether an action on one target must wait, and returns the reason and the time to retry. It must
// wait if another action is running or has just ended, or if the target is in back-off.
func (tt *actionTargetTable) checkBusyOrInBackoff(now Uptime, inst *ruleInstance, ts *targetState) (Reason, Uptime) {
	if ts.activeAction != 0 && ts.actor != inst {
		return ReasonBusy, now + time.Second
	}
	if len(inst.rule.edgeCounters) == 0 && ts.lastAction != unset && now < ts.lastAction+settleTime {
		return ReasonSettling, ts.lastAction + settleTime
	}

	ts.resetBackoffIfStable(now)
	if len(inst.rule.edgeCounters) > 0 && !ts.hasHealthVariable() && timeSince(now, ts.lastAction) >= offRepeatInterval {
		ts.streak, ts.nextAllowed = 0, 0 // without a health variable, a long time without actions counts as recovery
	}

	ready := ts.nextAllowed
	if inst.currentStep().restartsExitedCopy {
		ready = ts.nextRestartAllowed(tt.seed)
	}
	if now < ready {
		return ReasonBackoff, ready
	}
	return ReasonNone, 0
}
