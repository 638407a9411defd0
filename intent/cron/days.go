package cron

import (
	"slices"
	"strconv"
	"strings"
)

// both before the day of the week means that a day must match both day fields. Without it, a
// day must match either field, unless one of them is every day.
const both = "&"

// Explicit returns s in the form that runs as Debian's cron runs s. There a day must match both
// day fields if one of them begins with *, as in "0 0 */2 * MON". Parse does not read that text
// so, because schedules that earlier releases stored must keep their days.
func Explicit(s string) string {
	fields := strings.Fields(s)
	if len(fields) < 5 {
		return s
	}
	month, week := fields[len(fields)-3], fields[len(fields)-1]
	if everyDay(month) || everyDay(week) || month[0] != '*' && week[0] != '*' || strings.HasPrefix(week, both) {
		return s
	}
	fields[len(fields)-1] = both + week
	return strings.Join(fields, " ")
}

func everyDay(field string) bool {
	return slices.ContainsFunc(strings.Split(field, ","), func(part string) bool { return part == "*" || part == "*/1" || part == "?" })
}

// Extended reports whether s has a form that releases before level 4 of the mesh cannot parse.
func Extended(s string) bool {
	fields := strings.Fields(s)
	if len(fields) == 0 {
		return false
	}
	_, rest := splitZone(s)
	week := fields[len(fields)-1]
	tabbed := strings.Contains(fields[0], "TZ=") && !strings.Contains(s, fields[0]+" ") || strings.HasPrefix(rest, "@every ") && !strings.Contains(s, "@every ")
	return tabbed || strings.HasPrefix(week, both) || slices.ContainsFunc(strings.Split(week, ","), wraps)
}

// wraps reports whether a range of days of the week ends on the next Sunday, as SAT-SUN does.
func wraps(part string) bool {
	span, _, _ := strings.Cut(part, "/")
	low, high, ranged := strings.Cut(span, "-")
	return ranged && isSunday(high) && !isSunday(low)
}

func isSunday(day string) bool {
	n, err := strconv.Atoi(day)
	return err == nil && n == 0 || strings.EqualFold(day, "sun")
}
