package reflexes

import (
	"fmt"
	"math/bits"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// defaultCheckInterval is the least time between two checks of a rule with for_checks, unless the rule sets every.
const defaultCheckInterval = time.Second

// checkHistory holds the results of the last checks of a rule with for_checks.
type checkHistory struct {
	held   uint64 // one bit for each check, set if the condition held; the newest is the lowest
	count  int
	lastAt Uptime // when the last check was made, or the history was emptied
}

// setCheckQuota compiles for_checks and every.
func (b *ruleBuilder) setCheckQuota() {
	r := b.rule
	if r.source.ForChecks == "" {
		return
	}

	var err error
	if r.quota, err = syntax.ParseCheckQuota(r.source.ForChecks); err != nil {
		b.fail("for_checks", "%v", err)
	}
	if r.FiresOnEvents() {
		b.fail("for_checks", "%s is an instant, which no check can see; count it over a time, or leave for_checks out", r.edgeCounters[0])
	}
	r.checkInterval = max(r.source.Every.Std(), defaultCheckInterval)
}

func (r *Rule) countsChecks() bool { return r.quota.Of > 0 }

// countCheck makes a check if one is due, and returns whether the condition has held in enough checks. A check needs a result,
// and new samples: else one failure of a slow sense would count several times.
func (inst *ruleInstance) countCheck(now Uptime, current expr.Truth) expr.Truth {
	h := &inst.checks
	if inst.input.lacksTarget() == expr.True {
		*h = checkHistory{}
		return expr.False
	}

	isDue := *h == checkHistory{} || now >= h.lastAt+inst.rule.checkInterval && inst.input.hasNewSamplesSince(h.lastAt, now)
	if isDue && current != expr.Unknown && inst.state != StateActing {
		h.held = h.held<<1 | uint64(boolToInt(current == expr.True))
		h.count, h.lastAt = min(h.count+1, inst.rule.quota.Of), now
	}
	return inst.truthOfChecks(current)
}

// truthOfChecks returns whether the condition has held in enough checks. The result is unknown while the condition is, and
// while the condition holds and the missing checks would decide. So an action that has not helped does not end the incident.
func (inst *ruleInstance) truthOfChecks(current expr.Truth) expr.Truth {
	quota, held := inst.rule.quota, inst.heldChecks()
	switch {
	case current == expr.Unknown:
		return expr.Unknown
	case held >= quota.Held:
		return expr.True
	case current == expr.False, held+quota.Of-inst.checks.count < quota.Held:
		return expr.False
	}
	return expr.Unknown
}

// heldChecks returns in how many of the last checks the condition held.
func (inst *ruleInstance) heldChecks() int {
	return bits.OnesCount64(inst.checks.held & (1<<inst.checks.count - 1))
}

// explainChecks adds the progress of the checks to the explanation of a rule that has not fired.
func (inst *ruleInstance) explainChecks(now Uptime, x *Explanation) {
	current, _ := inst.input.evalWhen(now)
	x.Truth = current.Truth.String()
	if held, quota := inst.heldChecks(), inst.rule.quota; held > 0 {
		x.Why = fmt.Sprintf("the condition held in %d of the last %d checks; the rule fires at %d of %d", held, inst.checks.count, quota.Held, quota.Of)
	}
}

// hasNewSamplesSince reports whether each polled variable that the conditions read has been sampled after the given time. A
// variable that is unknown has no part in a known result, and is not awaited.
func (input *conditionInput) hasNewSamplesSince(since, now Uptime) bool {
	input.now = now
	for _, c := range input.variables {
		if c.id.Info().Sampled() && c.observedAt <= since && input.isRead(c) && input.valueOf(c).Known() {
			return false
		}
	}
	return true
}
