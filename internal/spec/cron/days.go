package cron

import (
	"slices"
	"strconv"
	"strings"
)

// bothDaysMark is a prefix of the day-of-week field. It means that a day must match both the day of the month and the day of
// the week. Without it, matching one of the two is enough, unless one of the fields is a wildcard.
const bothDaysMark = "&"

// WithDebianDayMatching rewrites a schedule so that it runs on the same days as under Debian's cron. There, if either day field begins
// with *, a date must match both fields. This package requires the prefix "&" for that, so "0 0 */2 * MON" becomes "0 0 */2
// * &MON". Parse does not add the prefix itself, because that would change when already stored schedules run.
func WithDebianDayMatching(schedule string) string {
	fields := strings.Fields(schedule)
	if len(fields) < 5 {
		return schedule
	}
	dayOfMonth, dayOfWeek := fields[len(fields)-3], fields[len(fields)-1]
	if isEveryDay(dayOfMonth) || isEveryDay(dayOfWeek) || dayOfMonth[0] != '*' && dayOfWeek[0] != '*' || strings.HasPrefix(dayOfWeek, bothDaysMark) {
		return schedule
	}
	fields[len(fields)-1] = bothDaysMark + dayOfWeek
	return strings.Join(fields, " ")
}

func isEveryDay(field string) bool {
	return slices.ContainsFunc(strings.Split(field, ","), func(part string) bool { return part == "*" || part == "*/1" || part == "?" })
}

// wrapsToSunday reports whether a range of days of the week ends on the next Sunday, as SAT-SUN does.
func wrapsToSunday(part string) bool {
	span, _, _ := strings.Cut(part, "/")
	low, high, ranged := strings.Cut(span, "-")
	return ranged && isSunday(high) && !isSunday(low)
}

func isSunday(day string) bool {
	n, err := strconv.Atoi(day)
	return err == nil && n == 0 || strings.EqualFold(day, "sun")
}
