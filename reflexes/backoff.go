package reflexes

import (
	"time"
)

// targetState is the back-off and health of a target of actions. All rules share it.
type targetState struct {
	target    Target
	cells     cellTable // to look up its health
	streak    int       // actions since the last stable period
	acting    ActID     // the action that is under way or proposed, 0 if none
	by        *instance
	acted     Boot // when the last action ended, or began
	ready     Boot // no action before
	healthy   Boot // since when it has been seen healthy without a break; unset if it is not
	restarted Boot // when something other than a rule last restarted it; unset if never
	rested    Boot // when it had last been healthy for a stable period; unset if never
}

// hasHealth reports whether a known variable shows the target's health.
func (t *targetState) hasHealth() bool { return t.cells.healthOf(t.target) != nil }

// healthyFor reports whether the target has been healthy for d, or has no variable that shows its health.
func (t *targetState) healthyFor(now Boot, d time.Duration) bool {
	return !t.hasHealth() || t.healthy != unset && now-t.healthy >= d
}

// seen records whether the target is healthy. Only a whole stable period resets the streak.
func (t *targetState) seen(now Boot, healthy bool) {
	switch {
	case healthy && t.healthy == unset:
		t.healthy = now
	case !healthy:
		t.rest(now)
		t.healthy = unset
	}
}

// rest resets the back-off if the target has been healthy for a stable period.
func (t *targetState) rest(now Boot) {
	if t.healthy != unset && now-t.healthy >= resetAfter {
		t.streak, t.ready, t.rested = 0, 0, now
	}
}

// count counts an action at now and sets when the next may follow.
func (t *targetState) count(now Boot, seed uint64) {
	t.rest(now)
	t.streak++
	t.acted = now
	t.ready = now + backoff(t.streak, jitter(seed, t.target, t.streak))
	if t.healthy != unset {
		t.healthy = now // a stable period is counted from the last action
	}
}

// revivable returns when the target may be restarted after an exit. Its supervisor
// restarts it too, with a similar back-off, and each waits for the other.
func (t *targetState) revivable(seed uint64) Boot {
	if t.streak == 0 || t.restarted == unset {
		return t.ready
	}
	return max(t.ready, t.restarted+backoff(t.streak, jitter(seed, t.target, t.streak)))
}

// backoff returns the wait after streak actions in a row. Jitter, from 0 to 1, shortens
// a growing wait by up to a half and the longest by up to a fortieth. More would only
// add restarts to a crash loop.
func backoff(streak int, jitter float64) time.Duration {
	if streak > 16 || firstBackoff<<(streak-1) >= maxBackoff {
		return maxBackoff - time.Duration(jitter*float64(maxBackoff)/40)
	}
	wait := firstBackoff << (streak - 1)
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

// targetTable keeps the targets and their back-offs.
type targetTable struct {
	cells  cellTable
	seed   uint64                  // of the jitter
	known  map[Target]bool         // targets that rules run for
	states map[Target]*targetState // targets of actions
}

// state returns the state of a target, and creates it if needed.
func (tt *targetTable) state(t Target) *targetState {
	ts := tt.states[t]
	if ts == nil {
		ts = &targetState{target: t, cells: tt.cells, acted: unset, healthy: unset, rested: unset, restarted: unset}
		if c := tt.cells.healthOf(t); c != nil {
			if well, _ := c.health(); well {
				ts.healthy = max(c.at, 0) // it was healthy before its state was created
			}
		}
		tt.states[t] = ts
	}
	return ts
}

// watchRestarts records a restart of c's copy that no action caused. It is called before
// c takes the value of f.
func (tt *targetTable) watchRestarts(now Boot, c *cell, f *Fact, value Value) {
	if c.id != AppRestarts || f.Cause.Kind == CauseAct || !c.value.Known() || value.AsInt() <= c.value.AsInt() {
		return
	}
	if t := tt.states[c.target]; t != nil {
		t.restarted = now
	}
}

// watchHealth passes a change of health on to the target's back-off.
func (tt *targetTable) watchHealth(now Boot, c *cell) {
	well, ok := c.health()
	if t := tt.states[c.target]; t != nil && ok {
		t.seen(now, well)
	}
}

// blocked returns why and until when a target must be left alone. It also checks the app
// of a copy and the copies of an app, unless the action restarts a copy that has exited.
func (tt *targetTable) blocked(now Boot, in *instance, ts *targetState) (Reason, Boot) {
	r, until := tt.blockedAlone(now, in, ts)
	if r != ReasonNone || in.rung().revives {
		return r, until
	}
	switch ts.target.Scope {
	case ScopeCopy:
		if whole := tt.states[Target{ScopeApp, ts.target.app()}]; whole != nil {
			return tt.blockedAlone(now, in, whole)
		}
	case ScopeApp:
		return tt.copiesBlock(now, in, ts.target.Name)
	}
	return ReasonNone, 0
}

// copiesBlock returns why and until when the copies of an app block an action on the app.
// One busy or settling copy blocks it. Back-offs block it only if every copy has one, so
// that one crash loop does not delay help for the other copies.
func (tt *targetTable) copiesBlock(now Boot, in *instance, app string) (why Reason, until Boot) {
	free, soonest := false, never
	for t := range tt.known {
		if t.Scope != ScopeCopy || t.app() != app {
			continue
		}
		r, at := ReasonNone, Boot(0)
		if ts := tt.states[t]; ts != nil {
			r, at = tt.blockedAlone(now, in, ts)
		}
		switch r {
		case ReasonNone:
			free = true
		case ReasonBackoff:
			soonest = min(soonest, at)
		default:
			if at > until || at == until && r < why {
				why, until = r, at
			}
		}
	}
	if why == ReasonNone && !free && soonest != never {
		return ReasonBackoff, soonest
	}
	return why, until
}

// blockedAlone returns why and until when a single target must be left alone: it is busy,
// settling or backing off.
func (tt *targetTable) blockedAlone(now Boot, in *instance, ts *targetState) (Reason, Boot) {
	if ts.acting != 0 && ts.by != in {
		return ReasonBusy, now + time.Second
	}
	if len(in.rule.edges) == 0 && ts.acted != unset && now < ts.acted+settle {
		return ReasonSettling, ts.acted + settle
	}
	ts.rest(now)
	if len(in.rule.edges) > 0 && !ts.hasHealth() && sinceOf(now, ts.acted) >= offEvery {
		ts.streak, ts.ready = 0, 0 // the absence of edges is its only sign of health
	}
	ready := ts.ready
	if in.rung().revives {
		ready = ts.revivable(tt.seed)
	}
	if now < ready {
		return ReasonBackoff, ready
	}
	return ReasonNone, 0
}
