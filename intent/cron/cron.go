// Package cron computes when the schedule of an app is due. It uses only the parser of
// github.com/robfig/cron/v3, and no clock or goroutine.
//
// A schedule is UTC unless it names a zone: "CRON_TZ=Europe/Berlin 30 2 * * *". Zones
// come from the operating system, or else from built-in data. The package reads nothing
// else.
package cron

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // for hosts that have no zones of their own
)

// Schedule is when runs are due. It is immutable.
type Schedule struct {
	every time.Duration // not 0: whenever it divides the time since 1970
	wall  *wallSchedule // else
}

// Parse reads a schedule that intent.App.Validate accepts. It refuses one that
// is never due.
func Parse(s string) (Schedule, error) {
	zone, rest := splitZone(s)
	if every, ok := strings.CutPrefix(rest, "@every "); ok {
		d, err := time.ParseDuration(strings.TrimSpace(every))
		if err != nil || d < time.Second || d%time.Second != 0 {
			return Schedule{}, fmt.Errorf("parse schedule %q: want @every and whole seconds, as in @every 90s", s)
		}
		return Schedule{every: d}, nil
	}
	wall, err := newWallSchedule(zone, sundays(strings.Replace(rest, " "+both, " ", 1)), strings.Contains(rest, " "+both))
	if err != nil {
		return Schedule{}, fmt.Errorf("parse schedule %q: %w", s, err)
	}
	sched := Schedule{wall: wall}
	if sched.Next(time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return Schedule{}, fmt.Errorf("parse schedule %q: %w", s, errNever)
	}
	return sched, nil
}

var errNever = errors.New("it names a day that never comes")

// splitZone takes the zone off a schedule.
func splitZone(s string) (zone, rest string) {
	s = strings.Join(strings.Fields(s), " ")
	for _, prefix := range []string{"CRON_TZ=", "TZ="} {
		if tail, ok := strings.CutPrefix(s, prefix); ok {
			zone, rest, _ := strings.Cut(tail, " ")
			return zone, rest
		}
	}
	return "UTC", s
}

// sundays writes the seventh day of the week, which the parser does not know,
// as the days that are meant.
func sundays(s string) string {
	fields := strings.Fields(s)
	if len(fields) != 5 {
		return s
	}
	var days []string
	for part := range strings.SplitSeq(fields[4], ",") {
		days = append(days, daysOf(part)...)
	}
	fields[4] = strings.Join(days, ",")
	return strings.Join(fields, " ")
}

// daysOf lists the days of one part that ends with Sunday as day 7, and leaves any other
// part as it is.
func daysOf(part string) []string {
	span, by, stepped := strings.Cut(part, "/")
	low, high, ranged := strings.Cut(span, "-")
	if !ranged {
		high = low
	}
	if high != "7" && !wraps(part) {
		return []string{part}
	}
	from, err := strconv.Atoi(low)
	if err != nil { // a name
		from = strings.Index("sunmontuewedthufrisat", strings.ToLower(low)) / 3
	}
	step := 1
	if stepped {
		step, _ = strconv.Atoi(by)
	}
	var days []string
	for d := from; d <= 7; d += max(step, 1) {
		days = append(days, strconv.Itoa(d%7))
	}
	return days
}

// Next returns the first due time after t, in UTC, zero if there is none within
// five years. Where a zone changes its clock, due times are those of Debian's
// cron: see wallSchedule. The due times of @every D are those at which D
// divides the seconds since 1970, so that they are the same on every host.
func (s Schedule) Next(t time.Time) time.Time {
	if s.every > 0 {
		d := int64(s.every / time.Second)
		return time.Unix((floorDiv(t.Unix(), d)+1)*d, 0).UTC()
	}
	if s.wall == nil {
		return time.Time{}
	}
	return s.wall.next(t)
}

// Last returns the last due time after from and not after to; zero if there is
// none.
func (s Schedule) Last(from, to time.Time) (last time.Time) {
	if s.every > 0 {
		d := int64(s.every / time.Second)
		if at := time.Unix(floorDiv(to.Unix(), d)*d, 0).UTC(); at.After(from) {
			return at
		}
		return time.Time{}
	}
	for at := s.Next(from); !at.IsZero() && !at.After(to); at = s.Next(at) {
		last = at
	}
	return last
}

func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}
