package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// instance is the state of one rule for one target.
type instance struct {
	shared *ruleState
	rule   *Rule
	target Target
	view   view
	dirty  bool
	wants  bool
	dead   bool
	wake   Boot
	slot   int // in the heap, -1 outside

	state      State
	truth      expr.Truth // last result of when
	over       expr.Truth // last result of clear
	last       Boot       // time of the last evaluation
	held       time.Duration
	calm       time.Duration
	since      Boot // when the state was entered
	begun      Boot // when the incident began
	falseSince Boot // since when the condition has been seen false without a break, else unset
	everFalse  bool // when has been false in the life of this engine
	rested     Boot // when it had last been false for a stable period; unset if never
	unknown    Boot // since when it is Unknown, else unset
	missing    VarID
	undecided  bool  // Undecided was emitted
	because    *cell // the cell that changed last when the condition began to hold

	edges   int64 // edges that wait for an action
	unsure  int64 // edges that wait for an unknown variable
	edge    Cause // of the last edge
	edged   Boot  // when that came; unset if none did
	step    int   // index of the current step
	tries   int   // actions of that step without improvement
	checked bool  // the last action's effect was judged
	lasts   bool  // the last action lasts until the incident ends; see lasting
	acted   Boot  // when its last action ended, or was refused for good; unset if never
	on      *targetState
	id      uint64 // of the open proposal; 0 if there is none
	asked   Boot   // when that was made

	refused    Reason
	retry      Boot   // when a refused action is tried again
	lacks      string // the detail of the refusal
	times      int    // refusals for that reason since the last was emitted
	reportedAt Boot
	calledAt   Boot
	observed   dryRun // the last dry run emitted in this incident
	passed     Boot   // when an edge skipped for its chain was last reported

	blockedSince Boot   // since when it wants to act and may not; unset if it is not blocked
	blockedBy    Reason // the last reason for that

	onTrial    bool // it has taken an action that takes turns, and that has not helped yet
	lastFailed bool // its last action ended with an error
	absent     bool // its last action had nothing to act on
	resumed    bool // it wanted to act when the last agent ended, and has not acted since
}

// dryRun is the action that a rule would have taken if it were not observing or staged.
type dryRun struct {
	action, detail string
	reason         Reason
}

// read registers the instance as a reader of c. The condition of an edge rule is not
// evaluated again just because a level changes.
func (in *instance) read(c *cell) {
	if slices.Contains(in.view.cells, c) {
		return
	}
	in.view.cells = append(in.view.cells, c)
	c.readers = append(c.readers, in)
	if age := in.view.maxAge(c); age > 0 && (c.least == 0 || age < c.least) {
		c.least = age
	}
}

func (in *instance) rung() *Rung { return &in.rule.Rungs[in.step] }

// enter changes the state.
func (in *instance) enter(now Boot, s State) {
	if in.state != s {
		in.state, in.since = s, now
	}
	if s == StateInactive || s == StateCooling {
		in.blockedSince, in.resumed = unset, false
	}
}

// active reports whether the rule has fired and has not cleared.
func (in *instance) active() bool { return in.state >= StateFiring }

// wantsToAct reports whether the rule would act now if permitted.
func (in *instance) wantsToAct() bool { return in.state == StateFiring || in.state == StateExhausted }

func (in *instance) conditionHolds() bool { return in.truth == expr.True }

// deadline returns when the instance needs evaluation even without new facts.
func (in *instance) deadline(now Boot) Boot {
	at := never
	sooner := func(t Boot) {
		if t > now && t < at {
			at = t
		}
	}
	if len(in.rule.edges) == 0 {
		in.levelDeadlines(now, sooner)
	}
	switch in.state {
	case StateFiring, StateExhausted:
		if in.id != 0 {
			sooner(in.asked + unanswered)
		} else {
			sooner(in.retry)
		}
		if in.state == StateExhausted {
			sooner(in.calledAt + exhaustedEvery)
		}
	case StateCooling:
		sooner(in.acted + in.pause())
		if len(in.rule.edges) > 0 {
			in.stableDeadlines(now, sooner)
		}
	case StateOff:
		sooner(in.calledAt + offEvery)
		sooner(max(in.acted, in.edged) + offEvery)
		in.stableDeadlines(now, sooner)
	}
	if in.unknown != unset && !in.undecided {
		sooner(in.unknown + 3*in.patience())
	}
	return at
}

// stableDeadlines passes to sooner the times at which a stable period may be complete.
func (in *instance) stableDeadlines(now Boot, sooner func(Boot)) {
	sooner(in.acted + resetAfter)
	if in.falseSince != unset {
		sooner(in.falseSince + resetAfter)
	}
	switch {
	case in.on == nil || !in.on.hasHealth():
	case in.on.healthy == unset:
		sooner(now + resetAfter) // poll: recovery does not wake the instance
	default:
		sooner(in.on.healthy + resetAfter)
	}
}

func (in *instance) levelDeadlines(now Boot, sooner func(Boot)) {
	if in.state == StatePending && in.truth == expr.True {
		sooner(in.last + min(in.rule.for_-in.held, lookEvery))
	}
	if in.active() && in.over == expr.True {
		sooner(in.last + min(in.rule.clearFor-in.calm, lookEvery))
	}
	for _, c := range in.view.cells {
		if age := in.view.maxAge(c); age > 0 && c.value.Known() {
			sooner(c.at + age + 1)
		}
		if c.window != nil {
			sooner(c.window.next(now))
		}
		if aboutPeers(c.id) {
			sooner(in.view.guard.doubtUntil)
		}
	}
}

// pause returns how long after an action its effect is judged.
func (in *instance) pause() time.Duration {
	if len(in.rule.edges) > 0 {
		return in.rule.cooldown
	}
	return max(settle, in.rule.cooldown)
}

// patience returns how long the missing variable may be unknown. Undecided is emitted
// after three times as long.
func (in *instance) patience() time.Duration {
	if in.missing != 0 {
		if in.rule.maxAge > 0 {
			return in.rule.maxAge
		}
		if age := in.missing.Info().MaxAge; age > 0 {
			return age
		}
	}
	return 20 * time.Second
}

// cause returns the cause of the instance's next action.
func (in *instance) cause(now Boot) Cause {
	if len(in.rule.edges) > 0 {
		return in.edge
	}
	// A level that an action changed loses that cause after a stable period.
	if c := in.because; c != nil && (c.cause.Kind != CauseAct || now-c.at < resetAfter && now-in.begun < resetAfter) {
		return c.cause
	}
	return Cause{}
}

// release withdraws the instance's proposal.
func (in *instance) release() {
	in.id = 0
	if ts := in.on; ts != nil && ts.by == in && ts.acting == proposed {
		ts.acting, ts.by = 0, nil
	}
}

// awaitsLeader reports whether the instance waits for a token or a permit.
func (in *instance) awaitsLeader() bool {
	return in.refused == ReasonTokens || in.refused == ReasonDeadMan || in.refused == ReasonAsking
}

// recheck returns a reason and a retry time if the condition has stopped holding since it fired.
func (in *instance) recheck(now Boot) (Reason, Boot) {
	if len(in.rule.edges) > 0 {
		return ReasonNone, 0
	}
	switch in.view.eval(in.rule.when, now).Truth {
	case expr.False:
		return ReasonOver, now
	case expr.Unknown:
		return ReasonUnknown, now + time.Second
	}
	return ReasonNone, 0
}
