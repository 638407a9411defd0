package cron

import (
	"fmt"
	"time"

	robfig "github.com/robfig/cron/v3"
)

// parser accepts a superset of the schedules that package intent accepts.
var parser = robfig.NewParser(robfig.Minute | robfig.Hour | robfig.Dom | robfig.Month | robfig.Dow | robfig.Descriptor)

// allHours are the bits of the hour field of a schedule that names no hours.
const allHours = 1<<24 - 1

// wallSchedule is a cron expression and the zone whose wall clock it is meant in.
//
// Where the zone changes its clock, the rules are those of Debian's cron. A schedule
// that names hours runs once for each of its times: skipped times are due at the change,
// and repeated times are due the first time. A schedule for every hour follows the
// clock: a skipped time has no run, and a repeated time has two.
//
// The parser's own handling of zones loses whole days (it takes midnight and
// changes by whole hours for granted), so it computes in UTC only: times of the
// wall clock are written as if they were UTC.
type wallSchedule struct {
	spec   robfig.Schedule
	zone   *time.Location
	hourly bool // due in every hour of its days
}

// starBit marks a field as *. The parser's schedule then needs both day fields to match.
const starBit = 1 << 63

func newWallSchedule(zone, expression string, bothDays bool) (*wallSchedule, error) {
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
	if ok && bothDays {
		spec.Dom |= starBit
	}
	return &wallSchedule{spec: parsed, zone: loc, hourly: ok && spec.Hour&allHours == allHours}, nil
}

// next returns the first due time after t, in UTC, or zero.
func (s *wallSchedule) next(t time.Time) time.Time {
	t = t.In(s.zone)
	if s.hourly {
		return s.nextShown(t)
	}
	due := s.spec.Next(latestShown(t))
	if due.IsZero() {
		return due
	}
	for {
		start, end := t.ZoneBounds()
		at := fromWall(due, t)
		if at.Before(start) {
			at = start // the change to this period has skipped it
		}
		if end.IsZero() || at.Before(end) {
			return at.UTC()
		}
		t = end
	}
}

// nextShown returns the first time after t at which the wall clock shows a due
// time.
func (s *wallSchedule) nextShown(t time.Time) time.Time {
	after := toWall(t)
	for {
		due := s.spec.Next(after)
		if due.IsZero() {
			return due
		}
		_, end := t.ZoneBounds()
		if at := fromWall(due, t); end.IsZero() || at.Before(end) {
			return at.UTC()
		}
		t, after = end, toWall(end).Add(-1)
	}
}

// longestChange is more than any zone has ever changed its clock by.
const longestChange = 25 * time.Hour

// latestShown returns the latest time that the wall clock has shown up to t: more
// than it shows at t if it was set back since.
func latestShown(t time.Time) time.Time {
	latest := toWall(t)
	for start, _ := t.ZoneBounds(); !start.IsZero() && t.Sub(start) < longestChange; start, _ = start.Add(-1).ZoneBounds() {
		if before := toWall(start.Add(-1)); before.After(latest) {
			latest = before
		}
	}
	return latest
}

// toWall returns the wall-clock time at t, written as UTC.
func toWall(t time.Time) time.Time { return t.UTC().Add(offset(t)) }

// fromWall returns when the wall clock shows due by the offset that holds at t.
func fromWall(due, t time.Time) time.Time { return due.Add(-offset(t)) }

func offset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
