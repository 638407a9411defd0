package reflexes

import "time"

// bootClocks converts stored times to the clock of this boot. Only a wall clock could say for how long the host was off, so
// that time counts as zero: the last stored time of an earlier boot becomes now. An action is therefore never older than it
// really is, and a limit holds however often the host boots.
type bootClocks struct {
	boot       string
	now        Uptime
	lastStored map[string]Uptime // by boot id
}

func newBootClocks(boot string, now Uptime, s *snapshot, journal []JournalRecord) bootClocks {
	lastStored := map[string]Uptime{s.Boot: s.At}
	for _, r := range journal {
		lastStored[r.Boot] = max(lastStored[r.Boot], r.At)
	}
	return bootClocks{boot, now, lastStored}
}

// shift returns what to add to the times of a snapshot or a record, given its boot and the time at which it was made.
func (c bootClocks) shift(boot string, madeAt Uptime) Uptime {
	switch boot {
	case "": // without an id, other stored times may be those of another boot
		return c.now - madeAt
	case c.boot:
		return 0
	}
	return c.now - c.lastStored[boot]
}

func shiftTimes(times []Uptime, shift Uptime) []Uptime {
	shifted := make([]Uptime, len(times))
	for i, t := range times {
		shifted[i] = t + shift
	}
	return shifted
}

// minSnapshotLife is the shortest time for which an unchanged snapshot stays current.
const minSnapshotLife = time.Minute

// SnapshotExpiry returns when a snapshot that is taken now must be replaced even if the state stays the same.
// After a power cut, the snapshot's time is the only measure of how old its actions and mutes are.
// They then last longer by at most a tenth of their remaining time, or by a minute. If no action counts against a limit and
// nothing is muted, expires is false.
func (e *Engine) SnapshotExpiry(now Uptime) (at Uptime, expires bool) {
	next := e.safeguards.hostActions.nextExpiry(hostLimit, now)
	for _, r := range e.rules.list {
		next = min(next, r.spent.nextExpiry(r.rule.limit, now))
	}
	for _, m := range e.safeguards.mutes {
		if m.until > now {
			next = min(next, m.until)
		}
	}

	if next == never {
		return never, false
	}
	return now + max((next-now)/10, minSnapshotLife), true
}
