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

// Schedule is a parsed schedule, which says when a job's runs are due. It is immutable.
type Schedule struct {
	every time.Duration      // for "@every": a run is due at each multiple of this interval since 1970
	wall  *localTimeSchedule // set for a cron expression; nil for an "@every" schedule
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

	wall, err := newLocalTimeSchedule(zone, rewriteSunday7(strings.Replace(rest, " "+bothDaysMark, " ", 1)), strings.Contains(rest, " "+bothDaysMark))
	if err != nil {
		return Schedule{}, fmt.Errorf("parse schedule %q: %w", s, err)
	}

	sched := Schedule{wall: wall}
	if sched.Next(time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return Schedule{}, fmt.Errorf("parse schedule %q: %w", s, errNeverDue)
	}
	return sched, nil
}

var errNeverDue = errors.New("it names a day that never comes")

// splitZone splits a schedule into its time zone (UTC by default) and the rest.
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

// rewriteSunday7 rewrites the day-of-week field so that it has no day 7 (Sunday), which the parser does not know.
func rewriteSunday7(s string) string {
	fields := strings.Fields(s)
	if len(fields) != 5 {
		return s
	}
	var days []string
	for part := range strings.SplitSeq(fields[4], ",") {
		days = append(days, expandDayRange(part)...)
	}
	fields[4] = strings.Join(days, ",")
	return strings.Join(fields, " ")
}

// expandDayRange lists the days of a day-of-week range that ends on Sunday, with Sunday as 0. It returns any other part
// unchanged.
func expandDayRange(part string) []string {
	span, by, stepped := strings.Cut(part, "/")
	low, high, ranged := strings.Cut(span, "-")
	if !ranged {
		high = low
	}
	if high != "7" && !wrapsToSunday(part) {
		return []string{part}
	}

	from, err := strconv.Atoi(low)
	if err != nil { // the day is given by name, such as MON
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

// Next returns the first due time after t, in UTC, or zero if there is none within five years. When a time zone changes
// its clock, the due times are those of Debian's cron: see localTimeSchedule. "@every D" is due at each multiple of D since
// 1970, so that all hosts agree.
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

// Last returns the latest due time in the interval (from, to], or zero if there is none.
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
