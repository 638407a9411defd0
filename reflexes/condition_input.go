package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// conditionInput supplies the values of variables to one rule's conditions. A value reads as unknown if it has expired, or
// if an overload or stall of this host makes it unreliable.
type conditionInput struct {
	rule   *Rule
	target Target
	guard  *falseAlarmGuard
	// variables has those that the conditions read. It also has those that show if the host is overloaded, if it has the
	// rule's units, and why a sense fails.
	variables         []*variableState
	condition         *expr.Condition // the condition of the current evaluation
	assumesManyEvents bool            // see restsOnPartialCount
	now               Uptime          // the time of the current evaluation
	readings          []Reading       // the values that captureReadings last copied
	newestReadingAt   Uptime          // when the newest of the saved readings was taken
}

// Value implements expr.VariableValues.
func (input *conditionInput) Value(index int) Value {
	ref := variableAt(input.condition, index)
	for _, c := range input.variables {
		if ref.isStoredIn(c, input.target) {
			return input.valueOf(c)
		}
	}
	return Value{}
}

// isRead reports whether a condition of the rule reads the variable.
func (input *conditionInput) isRead(variable *variableState) bool {
	return slices.ContainsFunc(input.rule.refs, func(ref variableRef) bool { return ref.isStoredIn(variable, input.target) })
}

func (input *conditionInput) valueOf(variable *variableState) Value {
	if input.assumesManyEvents && variable.isPartialCount(input.now) {
		return Int(manyEvents)
	}
	if variable.window != nil {
		count := variable.window.count(input.now)
		if !variable.value.Known() || count == 0 && variable.id == SenseCount1m && input.lacksFiles(variable.target) {
			return Value{} // a file that does not exist is not a silent one
		}
		return Int(count)
	}
	if age := input.maxAge(variable); age > 0 && input.now-variable.observedAt > age {
		return Value{}
	}
	if input.guard.isValueUnreliable(input.now, variable) {
		return Value{}
	}
	return variable.value
}

// maxAge returns how old a value of c may be for the rule.
func (input *conditionInput) maxAge(c *variableState) time.Duration {
	age := c.id.Info().MaxAge
	if age > 0 && input.rule.maxAge > 0 {
		return input.rule.maxAge
	}
	return age
}

// eval evaluates one of the rule's conditions at now.
func (input *conditionInput) eval(c *expr.Condition, now Uptime) expr.Result {
	input.now, input.condition = now, c
	return c.Eval(input)
}

// evalWhen evaluates the rule's "when" condition, which does not hold on a host that lacks the rule's target. If the result is
// unknown, missing is the variable that it waits for, if any.
func (input *conditionInput) evalWhen(now Uptime) (res expr.Result, missing variableRef) {
	lacks := input.lacksTarget()
	if lacks == expr.True {
		return expr.Result{Truth: expr.False}, missing
	}

	switch res = input.eval(input.rule.when, now); {
	case res.Truth == expr.True && lacks == expr.Unknown:
		res.Truth, missing.id = expr.Unknown, UnitInUse
	case res.Truth == expr.Unknown && res.Missing >= 0:
		missing = variableAt(input.rule.when, res.Missing)
	}
	return res, missing
}

// captureReadings copies the current values of the rule's variables, as evidence for outcomes and records.
func (input *conditionInput) captureReadings(now Uptime) {
	input.now = now
	input.readings, input.newestReadingAt = input.readings[:0], 0
	for _, c := range input.variables {
		if !input.isRead(c) {
			continue
		}
		v := input.valueOf(c)
		if !v.Known() && c.id.Info().With != 0 {
			continue
		}
		input.readings = append(input.readings, Reading{Var: c.id, Target: stripLogPattern(c.id, c.target), Value: v, At: c.observedAt, Cause: c.cause})
		input.newestReadingAt = max(input.newestReadingAt, c.observedAt)
	}
}

// lastChangedVariable returns the variable that changed most recently, among those that the rule's conditions read.
func (input *conditionInput) lastChangedVariable() *variableState {
	var last *variableState
	for _, c := range input.variables {
		if input.isRead(c) && (last == nil || c.changeSeq > last.changeSeq) {
			last = c
		}
	}
	return last
}

// isSampledSince reports whether every polled variable that the conditions read has been sampled at or after the given time.
func (input *conditionInput) isSampledSince(since Uptime) bool {
	for _, c := range input.variables {
		if c.id.Info().Sampled() && c.observedAt < since && input.isRead(c) {
			return false
		}
	}
	return true
}
