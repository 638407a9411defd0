package reflexes

import (
	"time"
)

// variableState holds the latest value of one variable of one target.
type variableState struct {
	id         VarID
	target     Target
	value      Value
	observedAt Uptime        // when the value was observed
	knownSince Uptime        // when the value last turned from unknown to known
	cause      Cause         // what brought this value about, such as a user's request or a rule's action
	changeSeq  uint64        // sequence number of the last change; shows which of two variables changed later
	minMaxAge  time.Duration // the strictest limit that any rule sets on the value's age; 0: no limit
	// readers are the rule instances whose conditions read this variable. edgeReaders are the instances to evaluate at each
	// increment, if the variable is a counter.
	readers     []*ruleInstance
	edgeReaders []*ruleInstance
	window      *slidingEventCounter // set for a variable that counts events within a time window
}

// isExpired reports whether a sampled value is older than its variable's MaxAge.
func (s *variableState) isExpired(now Uptime) bool {
	age := s.id.Info().MaxAge
	return age > 0 && now-s.observedAt > age
}

// indicatesHealth interprets the variable's value as the health of the copy, app or unit that it describes. The second result is
// false if the value says nothing about health.
func (s *variableState) indicatesHealth() (healthy, ok bool) {
	switch s.id {
	case AppReady:
		return s.value.AsBool(), true
	case AppRunning:
		return false, !s.value.AsBool() // a running copy is not necessarily healthy
	case UnitState:
		return s.value.AsString() == "active", true
	case AppReadyRatio:
		return s.value.AsFloat() >= 1, true
	}
	return false, false
}

// slidingEventCounter counts events, such as exits, within a sliding time window. Events that are closer together than a 32nd of
// the window share one bucket.
type slidingEventCounter struct {
	length  time.Duration
	buckets [40]eventBucket // recent events, the oldest first; only the first n entries are in use
	n       int
}

type eventBucket struct {
	at Uptime
	n  int64
}

func (c *slidingEventCounter) add(at Uptime, n int64) {
	c.dropExpired(at)
	if c.n > 0 && (at-c.buckets[c.n-1].at < c.length/32 || c.n == len(c.buckets)) {
		c.buckets[c.n-1].n += n
		return
	}
	c.buckets[c.n] = eventBucket{at, n}
	c.n++
}

// dropExpired removes the buckets that are older than the window.
func (c *slidingEventCounter) dropExpired(now Uptime) {
	old := 0
	for old < c.n && now-c.buckets[old].at >= c.length {
		old++
	}
	copy(c.buckets[:], c.buckets[old:c.n])
	c.n -= old
}

func (c *slidingEventCounter) count(now Uptime) int64 {
	var n int64
	for _, m := range c.buckets[:c.n] {
		if now-m.at < c.length {
			n += m.n
		}
	}
	return n
}

// nextExpiry returns when the oldest events drop out of the sliding window, or 0 if the window is empty.
func (c *slidingEventCounter) nextExpiry(now Uptime) Uptime {
	for _, m := range c.buckets[:c.n] {
		if now-m.at < c.length {
			return m.at + c.length
		}
	}
	return 0
}

type variableKey struct {
	id     VarID
	target Target
}

// variableStore holds the latest values of all variables.
type variableStore map[variableKey]*variableState

// getOrCreate returns the state of one variable of a target, and creates it if needed.
func (vs variableStore) getOrCreate(id VarID, t Target) *variableState {
	k := variableKey{id, t}
	c := vs[k]
	if c == nil {
		c = &variableState{id: id, target: t}
		if v := id.Info(); v.Window > 0 {
			c.window = &slidingEventCounter{length: v.Window}
		}
		vs[k] = c
	}
	return c
}

// variableForRule returns the state of a variable as seen by a rule for target t. The variable may have a wider scope than the
// rule: a rule for a copy can also read variables of its app and of the host.
func (vs variableStore) variableForRule(id VarID, t Target) *variableState {
	switch s := id.Info().Scope; {
	case s == ScopeHost:
		return vs.getOrCreate(id, Host())
	case s == ScopeApp && t.Scope == ScopeCopy:
		return vs.getOrCreate(id, Target{ScopeApp, t.app()})
	}
	return vs.getOrCreate(id, t)
}

// healthVariableOf returns the variable that shows whether a target is healthy, such as a copy's readiness. It returns nil if there
// is no such variable with a known value.
func (vs variableStore) healthVariableOf(t Target) *variableState {
	var id VarID
	switch t.Scope {
	case ScopeCopy:
		id = AppReady
	case ScopeApp:
		id = AppReadyRatio
	case ScopeUnit:
		id = UnitState
	default:
		return nil
	}
	if c := vs[variableKey{id, t}]; c != nil && c.value.Known() {
		return c
	}
	return nil
}

// hasKnownValue reports whether any variable of a target has a known value.
func (vs variableStore) hasKnownValue(t Target) bool {
	for id := range varTable {
		if varTable[id].Scope != t.Scope {
			continue
		}
		if c := vs[variableKey{VarID(id), t}]; c != nil && c.value.Known() {
			return true
		}
	}
	return false
}

func (vs variableStore) isRunning(copy Target) bool {
	c := vs[variableKey{AppRunning, copy}]
	return c != nil && c.value.AsBool()
}
