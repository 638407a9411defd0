package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// conditionInput supplies the values of variables to one rule's conditions. A value reads as unknown if it has expired, or
// if an overload or stall of this host makes it unreliable.
type conditionInput struct {
	rule            *Rule
	guard           *falseAlarmGuard
	variables       []*variableState // the variables that the conditions read, plus those that show if the host is overloaded
	now             Uptime           // the time of the current evaluation
	readings        []Reading        // the values that captureReadings last copied
	newestReadingAt Uptime           // when the newest of the saved sensor readings was taken
}

// Value implements expr.VariableValues.
func (input *conditionInput) Value(index int) Value {
	id := varIDAtIndex(index)
	for _, c := range input.variables {
		if c.id == id {
			return input.valueOf(c)
		}
	}
	return Value{}
}

func (input *conditionInput) valueOf(variable *variableState) Value {
	if variable.window != nil {
		if !variable.value.Known() {
			return Value{}
		}
		return Int(variable.window.count(input.now))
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
	input.now = now
	return c.Eval(input)
}

// captureReadings copies the current values of the rule's variables, as evidence for outcomes and records.
func (input *conditionInput) captureReadings(now Uptime) {
	input.now = now
	input.readings, input.newestReadingAt = input.readings[:0], 0
	for _, c := range input.variables {
		if !slices.Contains(input.rule.reads, c.id) {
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
		if slices.Contains(input.rule.reads, c.id) && (last == nil || c.changeSeq > last.changeSeq) {
			last = c
		}
	}
	return last
}

// isSampledSince reports whether every polled variable that the conditions read has been sampled at or after the given time.
func (input *conditionInput) isSampledSince(since Uptime) bool {
	for _, c := range input.variables {
		if c.id.Info().Sampled() && c.observedAt < since && slices.Contains(input.rule.reads, c.id) {
			return false
		}
	}
	return true
}
