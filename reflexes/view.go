package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// conditionInput supplies the values of variables to one rule's conditions. A value reads as unknown if it has expired, or
// if an overload or stall of this host makes it unreliable.
type conditionInput struct {
	rule   *Rule
	guard  *selfDoubtGuard
	cells  []*varCell // the variables that the conditions read, plus those that show if the host is overloaded
	now    Boot       // the time of the current evaluation
	facts  []Fact     // the values that captureFacts last copied
	sensed Boot       // when the newest of the saved sensor readings was taken
}

// Value implements expr.Source.
func (w *conditionInput) Value(index int) Value {
	id := varIDAtIndex(index)
	for _, c := range w.cells {
		if c.id == id {
			return w.valueOf(c)
		}
	}
	return Value{}
}

func (w *conditionInput) valueOf(c *varCell) Value {
	if c.window != nil {
		if !c.value.Known() {
			return Value{}
		}
		return Int(c.window.count(w.now))
	}
	if age := w.maxAge(c); age > 0 && w.now-c.at > age {
		return Value{}
	}
	if w.guard.mistrusts(w.now, c) {
		return Value{}
	}
	return c.value
}

// maxAge returns how old a value of c may be for the rule.
func (w *conditionInput) maxAge(c *varCell) time.Duration {
	age := c.id.Info().MaxAge
	if age > 0 && w.rule.maxAge > 0 {
		return w.rule.maxAge
	}
	return age
}

// eval evaluates one of the rule's conditions at now.
func (w *conditionInput) eval(c *expr.Condition, now Boot) expr.Result {
	w.now = now
	return c.Eval(w)
}

// captureFacts copies the current values of the rule's variables, as evidence for outcomes and records.
func (w *conditionInput) captureFacts(now Boot) {
	w.now = now
	w.facts, w.sensed = w.facts[:0], 0
	for _, c := range w.cells {
		if !slices.Contains(w.rule.reads, c.id) {
			continue
		}
		v := w.valueOf(c)
		if !v.Known() && c.id.Info().With != 0 {
			continue
		}
		w.facts = append(w.facts, Fact{Var: c.id, Target: targetWithoutOutputPattern(c.id, c.target), Value: v, At: c.at, Cause: c.cause})
		w.sensed = max(w.sensed, c.at)
	}
}

// lastChangedCell returns the variable that changed most recently, among those that the rule's conditions read.
func (w *conditionInput) lastChangedCell() *varCell {
	var last *varCell
	for _, c := range w.cells {
		if slices.Contains(w.rule.reads, c.id) && (last == nil || c.change > last.change) {
			last = c
		}
	}
	return last
}

// isSampledSince reports whether every polled variable that the conditions read has been sampled at or after the given time.
func (w *conditionInput) isSampledSince(at Boot) bool {
	for _, c := range w.cells {
		if c.id.Info().Sampled() && c.at < at && slices.Contains(w.rule.reads, c.id) {
			return false
		}
	}
	return true
}
