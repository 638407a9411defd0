package intent

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// cronField describes one field of a cron expression: its range, and the names (jan, sun) of its values from the lowest on.
type cronField struct {
	title           string
	lowest, highest int
	names           []string
}

var cronFields = []cronField{
	{"minute", 0, 59, nil},
	{"hour", 0, 23, nil},
	{"day of the month", 1, 31, nil},
	{"month", 1, 12, []string{"jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"}},
	{"day of the week", 0, 7, []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}},
}

var cronNames = []string{"@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"}

// checkSchedule validates a schedule: a cron expression of five fields, a name such as "@daily", or "@every 90s". A
// time zone (CRON_TZ= or TZ=) may precede it.
func checkSchedule(s string) error {
	if len(s) > syntax.MaxText {
		return fmt.Errorf("%d bytes; at most %d are allowed", len(s), syntax.MaxText)
	}

	s = strings.Join(strings.Fields(s), " ")
	for _, prefix := range []string{"CRON_TZ=", "TZ="} {
		if tail, ok := strings.CutPrefix(s, prefix); ok {
			zone, rest, _ := strings.Cut(tail, " ")
			if err := checkTimeZone(zone); err != nil {
				return err
			}
			s = rest
			break
		}
	}

	if every, ok := strings.CutPrefix(s, "@every "); ok {
		d, err := time.ParseDuration(every)
		if err != nil || d < time.Second || d%time.Second != 0 || d > MaxSpan.Std() {
			return fmt.Errorf("%s is not a span of whole seconds up to %s, such as 90s or 48h", syntax.Quote(every), MaxSpan)
		}
		return nil
	}
	if strings.HasPrefix(s, "@") {
		if slices.Contains(cronNames, s) {
			return nil
		}
		return fmt.Errorf("%s is not a schedule: %s, or @every 90s", syntax.Quote(s), syntax.AllowedValuesHint(s, cronNames))
	}

	fields := strings.Fields(s)
	if len(fields) != len(cronFields) {
		return fmt.Errorf("%s has %d fields; a cron expression has 5: minute, hour, day of the month, month, "+
			"day of the week, as in \"30 3 * * *\"; there are also @daily and @every 90s", syntax.Quote(s), len(fields))
	}
	fields[4] = strings.TrimPrefix(fields[4], "&") // a leading & means that both day fields must match
	for i, f := range fields {
		for part := range strings.SplitSeq(f, ",") {
			if err := cronFields[i].check(part); err != nil {
				return fmt.Errorf("%s of %s: %w", cronFields[i].title, syntax.Quote(s), err)
			}
		}
	}
	return nil
}

// checkTimeZone validates the name of a time zone. It refuses Local, which differs between hosts.
func checkTimeZone(name string) error {
	if name == "" || name == "Local" {
		return fmt.Errorf("%s is not the name of a time zone, as in Europe/Berlin", syntax.Quote(name))
	}
	if _, err := time.LoadLocation(name); err != nil {
		return fmt.Errorf("%s is not a known time zone, as in Europe/Berlin", syntax.Quote(name))
	}
	return nil
}

// check validates one comma-separated part of a cron field: *, ?, 5, 1-5, */15, 0-30/10 or MON-FRI.
func (c cronField) check(part string) error {
	span, step, stepped := strings.Cut(part, "/")
	steps := c.highest - c.lowest + 1 // a step may span the whole range: */24 in the hour field is once a day
	if n, err := strconv.Atoi(step); stepped && (err != nil || n < 1 || n > steps) {
		return fmt.Errorf("%s is not a step from 1 to %d; for longer intervals there is @every", syntax.Quote(step), steps)
	}

	if span == "*" || part == "?" {
		return nil
	}
	low, high, ranged := strings.Cut(span, "-")
	from, err := c.parseValue(low)
	if err != nil || !ranged {
		return err
	}

	to, err := c.parseValue(high)
	if to == 0 && c.highest == 7 {
		to = 7 // SAT-SUN: Sunday also ends the week
	}
	if err == nil && to < from {
		err = errors.New(syntax.Quote(span) + " runs backwards")
	}
	return err
}

func (c cronField) parseValue(s string) (int, error) {
	if i := slices.Index(c.names, strings.ToLower(s)); i >= 0 {
		return i + c.lowest, nil
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < c.lowest || n > c.highest {
		return 0, fmt.Errorf("%s is not between %d and %d", syntax.Quote(s), c.lowest, c.highest)
	}
	return n, nil
}
