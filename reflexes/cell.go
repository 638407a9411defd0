package reflexes

import (
	"time"
)

// varCell holds the latest value of one variable of one target.
type varCell struct {
	id        VarID
	target    Target
	value     Value
	at        Boot          // when the value was observed
	cause     Cause         // what brought this value about, such as a user's request or a rule's action
	change    uint64        // sequence number of the last change; shows which of two variables changed later
	minMaxAge time.Duration // the strictest limit that any rule sets on the value's age; 0: no limit
	// readers are the rule instances whose conditions read this variable. edgeReaders are the instances to evaluate at each
	// increment, if the variable is a counter.
	readers     []*ruleInstance
	edgeReaders []*ruleInstance
	window      *incrementWindow // set for a variable that counts events within a time window
}

// isExpired reports whether a sampled value is older than its variable's MaxAge.
func (c *varCell) isExpired(now Boot) bool {
	age := c.id.Info().MaxAge
	return age > 0 && now-c.at > age
}

// health interprets the variable's value as the health of the copy, app or unit that it describes. The second result is
// false if the value says nothing about health.
func (c *varCell) health() (healthy, ok bool) {
	switch c.id {
	case AppReady:
		return c.value.AsBool(), true
	case AppRunning:
		return false, !c.value.AsBool() // a running copy is not necessarily healthy
	case UnitState:
		return c.value.AsString() == "active", true
	case AppReadyRatio:
		return c.value.AsFloat() >= 1, true
	}
	return false, false
}

// incrementWindow counts events, such as exits, within a sliding time window. Events that are closer together than a 32nd of
// the window share one bucket.
type incrementWindow struct {
	per     time.Duration
	buckets [40]incrementBucket // recent events, the oldest first; only the first n entries are in use
	n       int
}

type incrementBucket struct {
	at Boot
	n  int64
}

func (w *incrementWindow) add(at Boot, n int64) {
	w.dropExpired(at)
	if w.n > 0 && (at-w.buckets[w.n-1].at < w.per/32 || w.n == len(w.buckets)) {
		w.buckets[w.n-1].n += n
		return
	}
	w.buckets[w.n] = incrementBucket{at, n}
	w.n++
}

// dropExpired removes the buckets that are older than the window.
func (w *incrementWindow) dropExpired(now Boot) {
	old := 0
	for old < w.n && now-w.buckets[old].at >= w.per {
		old++
	}
	copy(w.buckets[:], w.buckets[old:w.n])
	w.n -= old
}

func (w *incrementWindow) count(now Boot) int64 {
	var n int64
	for _, m := range w.buckets[:w.n] {
		if now-m.at < w.per {
			n += m.n
		}
	}
	return n
}

// nextExpiry returns when the oldest events drop out of the sliding window, or 0 if the window is empty.
func (w *incrementWindow) nextExpiry(now Boot) Boot {
	for _, m := range w.buckets[:w.n] {
		if now-m.at < w.per {
			return m.at + w.per
		}
	}
	return 0
}

type cellKey struct {
	id VarID
	t  Target
}

// cellTable holds the latest values of all variables.
type cellTable map[cellKey]*varCell

// get returns the state of one variable of a target, and creates it if needed.
func (cs cellTable) get(id VarID, t Target) *varCell {
	k := cellKey{id, t}
	c := cs[k]
	if c == nil {
		c = &varCell{id: id, target: t}
		if v := id.Info(); v.Window > 0 {
			c.window = &incrementWindow{per: v.Window}
		}
		cs[k] = c
	}
	return c
}

// cellForRule returns the state of a variable as seen by a rule for target t. The variable may have a wider scope than the
// rule: a rule for a copy can also read variables of its app and of the host.
func (cs cellTable) cellForRule(id VarID, t Target) *varCell {
	switch s := id.Info().Scope; {
	case s == ScopeHost:
		return cs.get(id, Host())
	case s == ScopeApp && t.Scope == ScopeCopy:
		return cs.get(id, Target{ScopeApp, t.app()})
	}
	return cs.get(id, t)
}

// healthOf returns the variable that shows whether a target is healthy, such as a copy's readiness. It returns nil if there
// is no such variable with a known value.
func (cs cellTable) healthOf(t Target) *varCell {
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
	if c := cs[cellKey{id, t}]; c != nil && c.value.Known() {
		return c
	}
	return nil
}

// hasKnownValue reports whether any variable of a target has a known value.
func (cs cellTable) hasKnownValue(t Target) bool {
	for id := range varTable {
		if varTable[id].Scope != t.Scope {
			continue
		}
		if c := cs[cellKey{VarID(id), t}]; c != nil && c.value.Known() {
			return true
		}
	}
	return false
}

func (cs cellTable) isRunning(copy Target) bool {
	c := cs[cellKey{AppRunning, copy}]
	return c != nil && c.value.AsBool()
}
