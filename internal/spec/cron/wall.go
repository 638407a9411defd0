package cron

import (
	"fmt"
	"time"

	robfig "github.com/robfig/cron/v3"
)

// parser accepts a superset of the schedules that package intent accepts.
var parser = robfig.NewParser(robfig.Minute | robfig.Hour | robfig.Dom | robfig.Month | robfig.Dow | robfig.Descriptor)

// allHours is the bit set of an hour field that matches every hour.
const allHours = 1<<24 - 1

// localTimeSchedule is a cron expression, with the time zone whose wall clock it follows.
//
// At a clock change, such as for daylight saving time, the rules are those of Debian's cron. A schedule with specific hours
// runs once for each of its times: a skipped time is due at the moment of the change, and a repeated time only at its first
// occurrence. A schedule for every hour follows the clock: a skipped time has no run, and a repeated time has two.
//
// The parser's own handling of time zones loses whole days, because it assumes that midnight exists and that clocks
// change by whole hours. So it gets UTC only: wall-clock times are passed as if they were UTC.
type localTimeSchedule struct {
	spec   robfig.Schedule
	zone   *time.Location
	hourly bool // the hour field of the expression matches all 24 hours
}

// starBit is the bit by which robfig/cron marks a field written as *. If a day field has it, a day must match both day
// fields.
const starBit = 1 << 63

func newLocalTimeSchedule(zone, expression string, matchBothDayFields bool) (*localTimeSchedule, error) {
	loc, err := time.LoadLocation(zone)
	if err != nil {
		return nil, fmt.Errorf("time zone %q: %w", zone, err)
	}

	// Without a zone the parser would take that of this host.
	parsed, err := parser.Parse("CRON_TZ=UTC " + expression)
	if err != nil {
		return nil, err
	}

	spec, ok := parsed.(*robfig.SpecSchedule)
	if ok && matchBothDayFields {
		spec.Dom |= starBit
	}
	return &localTimeSchedule{spec: parsed, zone: loc, hourly: ok && spec.Hour&allHours == allHours}, nil
}

// next returns the first due time after t, in UTC, or zero.
func (s *localTimeSchedule) next(t time.Time) time.Time {
	t = t.In(s.zone)
	if s.hourly {
		return s.nextWallMatch(t)
	}

	// Walk the zone's periods of constant offset until one contains the due time.
	due := s.spec.Next(highestClockReadingUpTo(t))
	if due.IsZero() {
		return due
	}
	for {
		start, end := t.ZoneBounds()
		at := localClockToInstant(due, t)
		if at.Before(start) {
			at = start // a clock change skipped the due time, so run at the moment of the change
		}
		if end.IsZero() || at.Before(end) {
			return at.UTC()
		}
		t = end
	}
}

// nextWallMatch returns the first time after t at which the wall clock shows a due time.
func (s *localTimeSchedule) nextWallMatch(t time.Time) time.Time {
	after := instantToLocalClock(t)
	for {
		due := s.spec.Next(after)
		if due.IsZero() {
			return due
		}
		_, end := t.ZoneBounds()
		if at := localClockToInstant(due, t); end.IsZero() || at.Before(end) {
			return at.UTC()
		}
		t, after = end, instantToLocalClock(end).Add(-1)
	}
}

// longestChange is longer than the largest clock change of any time zone.
const longestChange = 25 * time.Hour

// highestClockReadingUpTo returns the latest time that the wall clock has shown up to t. That is later than its time at t if the
// clock was recently set back.
func highestClockReadingUpTo(t time.Time) time.Time {
	latest := instantToLocalClock(t)
	for start, _ := t.ZoneBounds(); !start.IsZero() && t.Sub(start) < longestChange; start, _ = start.Add(-1).ZoneBounds() {
		if before := instantToLocalClock(start.Add(-1)); before.After(latest) {
			latest = before
		}
	}
	return latest
}

// instantToLocalClock returns the wall-clock time at t, written as UTC.
func instantToLocalClock(t time.Time) time.Time { return t.UTC().Add(zoneOffset(t)) }

// localClockToInstant converts a wall-clock time, written as UTC, to a real instant. It uses the zone offset in effect at the reference
// time.
func localClockToInstant(clockTime, zoneReference time.Time) time.Time {
	return clockTime.Add(-zoneOffset(zoneReference))
}

func zoneOffset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
