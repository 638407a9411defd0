package cli

import (
	"errors"
	"time"
)

// moment is the value of --since or --until: an age, a time of day, or a date. The zero value means no limit.
type moment struct {
	age       longDuration
	at        time.Time // for a time of day, only the clock counts
	timeOfDay bool
	typed     string
}

// sinceHelp is the help of --since, without its default.
const sinceHelp = "from this time on: 10m ago, 14:05, or 2027-03-01 14:05"

// Set implements pflag.Value.
func (m *moment) Set(s string) error { return m.parse(s, time.Local) }

func (m *moment) parse(s string, zone *time.Location) error {
	if age := longDuration(0); age.Set(s) == nil {
		*m = moment{age: age, typed: s}
		return nil
	}
	for _, layout := range []string{"15:04", time.TimeOnly} {
		if at, err := time.Parse(layout, s); err == nil {
			*m = moment{at: at, timeOfDay: true, typed: s}
			return nil
		}
	}
	for _, layout := range []string{time.DateOnly, "2006-01-02 15:04", time.DateTime, "2006-01-02T15:04", "2006-01-02T15:04:05", time.RFC3339} {
		if at, err := time.ParseInLocation(layout, s, zone); err == nil && at.Year() >= 1970 {
			*m = moment{at: at, typed: s}
			return nil
		}
	}
	return errors.New(`want a duration such as 10m, 2h or 1d, a time of day such as 14:05, or a date such as "2027-03-01 14:05"`)
}

func (m *moment) String() string { return m.typed }

// Type implements pflag.Value.
func (m *moment) Type() string { return "time" }

func (m *moment) isSet() bool { return m.age > 0 || m.timeOfDay || !m.at.IsZero() }

// resolve returns the time that m stands for, or the zero time for no limit. A time of day is the last one up to now, in the
// zone of now.
func (m *moment) resolve(now time.Time) time.Time {
	switch {
	case m.age > 0:
		return now.Add(-time.Duration(m.age))
	case !m.timeOfDay:
		return m.at
	}
	if today := m.onDay(now, 0); !today.After(now) {
		return today
	}
	return m.onDay(now, -1)
}

// onDay returns m's time of day, some days after the day of t. It counts by the calendar, because not all days have 24 hours.
func (m *moment) onDay(t time.Time, days int) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day()+days, m.at.Hour(), m.at.Minute(), m.at.Second(), m.at.Nanosecond(), t.Location())
}

// timeRange resolves --since and --until together. A time of day stays next to the other end of the range, so that 23:50 to
// 00:10 has twenty minutes, whenever it is typed.
func timeRange(since, until moment, now time.Time) (from, to time.Time, err error) {
	from, to = since.resolve(now), until.resolve(now)
	switch {
	case until.timeOfDay && since.isSet() && (since.age == 0 || to.Before(from)):
		day := from.In(now.Location())
		if to = until.onDay(day, 0); to.Before(from) {
			to = until.onDay(day, 1)
		}
	case since.timeOfDay && !until.timeOfDay && !until.at.IsZero() && to.Before(now):
		from = since.resolve(to.In(now.Location()))
	}

	switch {
	case from.After(now):
		return from, to, usagef("--since %s is in the future; the time is now %s", since.typed, now.Format(time.DateTime+" MST"))
	case !to.IsZero() && !to.After(from):
		return from, to, usagef("--until %s is not after --since %s; give a later end", until.typed, since.typed)
	}
	return from, to, nil
}

// ageAt returns how far --since reaches back from now, or 0 for no limit.
func (m *moment) ageAt(now time.Time) (time.Duration, error) {
	from, _, err := timeRange(*m, moment{}, now)
	if err != nil || from.IsZero() {
		return 0, err
	}
	return max(now.Sub(from), time.Nanosecond), nil
}
