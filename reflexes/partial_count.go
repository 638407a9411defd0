package reflexes

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// A count such as sense.count_1m lacks the events from before the agent began to count. Until its window is full, it is
// only a lower bound: "at least five" can be decided, but "none" cannot.

// manyEvents stands for the events that a partial count may have missed.
const manyEvents = 1 << 40

// countsOver returns the length of a variable's window, or 0 if the variable is no count of recent events.
func countsOver(id VarID) time.Duration {
	if id == OutputMatches || id == RequestsFailed {
		return time.Minute // their senses keep the window
	}
	return id.Info().Window
}

// windowFullAt returns from when the variable covers its whole window.
func (s *variableState) windowFullAt() Uptime { return s.knownSince + countsOver(s.id) }

func (s *variableState) isPartialCount(now Uptime) bool {
	return countsOver(s.id) > 0 && s.value.Known() && now < s.windowFullAt()
}

// restsOnPartialCount reports whether the condition could have another result than the given one, if its counts had not
// missed events.
func (input *conditionInput) restsOnPartialCount(c *expr.Condition, now Uptime, result expr.Truth) bool {
	partial := false
	for _, variable := range input.variables {
		partial = partial || variable.isPartialCount(now)
	}
	if !partial || result == expr.Unknown {
		return false
	}

	input.assumesManyEvents = true
	defer func() { input.assumesManyEvents = false }()
	return input.eval(c, now).Truth != result
}
