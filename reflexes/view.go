package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// view is the input of one instance's conditions: the cells that they read, with
// expired and mistrusted values as Unknown.
type view struct {
	rule   *Rule
	guard  *guard
	cells  []*cell // the conditions' variables, and those that the guard needs for them
	now    Boot    // of the current evaluation
	seen   []Fact  // see remember
	sensed Boot    // time of the newest fact in seen
}

// Value implements expr.Source.
func (w *view) Value(index int) Value {
	id := varOf(index)
	for _, c := range w.cells {
		if c.id == id {
			return w.valueOf(c)
		}
	}
	return Value{}
}

func (w *view) valueOf(c *cell) Value {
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
func (w *view) maxAge(c *cell) time.Duration {
	age := c.id.Info().MaxAge
	if age > 0 && w.rule.maxAge > 0 {
		return w.rule.maxAge
	}
	return age
}

// eval evaluates one of the rule's conditions at now.
func (w *view) eval(c *expr.Condition, now Boot) expr.Result {
	w.now = now
	return c.Eval(w)
}

// remember copies the current values to seen, as evidence for outcomes and records.
func (w *view) remember(now Boot) {
	w.now = now
	w.seen, w.sensed = w.seen[:0], 0
	for _, c := range w.cells {
		if !slices.Contains(w.rule.reads, c.id) {
			continue
		}
		v := w.valueOf(c)
		if !v.Known() && c.id.Info().With != 0 {
			continue
		}
		w.seen = append(w.seen, Fact{Var: c.id, Target: subjectOf(c.id, c.target), Value: v, At: c.at, Cause: c.cause})
		w.sensed = max(w.sensed, c.at)
	}
}

// changed returns the most recently changed cell that the conditions read.
func (w *view) changed() *cell {
	var last *cell
	for _, c := range w.cells {
		if slices.Contains(w.rule.reads, c.id) && (last == nil || c.change > last.change) {
			last = c
		}
	}
	return last
}

// fresh reports whether no sampled value is older than at.
func (w *view) fresh(at Boot) bool {
	for _, c := range w.cells {
		if c.id.Info().Sampled() && c.at < at && slices.Contains(w.rule.reads, c.id) {
			return false
		}
	}
	return true
}
