package cron_test

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
)

func at(s string) time.Time {
	t, err := time.Parse("2006-01-02 15:04:05", s)
	if err != nil {
		panic(err)
	}
	return t
}

func TestNextDueTimeOfASchedule(t *testing.T) {
	cases := []struct {
		schedule, from string
		want           []string
	}{
		{"@hourly", "2026-03-01 10:00:00", []string{"2026-03-01 11:00:00", "2026-03-01 12:00:00"}},
		{"30 2 * * MON-FRI", "2026-03-06 02:29:59", []string{"2026-03-06 02:30:00", "2026-03-09 02:30:00"}},
		{"0 0 * * 7", "2026-03-01 00:00:00", []string{"2026-03-08 00:00:00"}},
		{"0 0 * * fri-7/2", "2026-03-01 00:00:00", []string{"2026-03-06 00:00:00", "2026-03-08 00:00:00"}},
		{"0 0 29 2 *", "2026-03-01 00:00:00", []string{"2028-02-29 00:00:00"}},
		{"0 0 1 * mon", "2026-03-01 00:00:00", []string{"2026-03-02 00:00:00", "2026-03-09 00:00:00"}}, // either day
		{"0 0 */2 * MON", "2026-03-01 00:00:00", []string{"2026-03-02 00:00:00", "2026-03-03 00:00:00"}},
		{"0 0 */2 * &MON", "2026-03-01 00:00:00", []string{"2026-03-09 00:00:00", "2026-03-23 00:00:00"}},
		{"30 3 ? * MON-FRI", "2026-03-06 04:00:00", []string{"2026-03-09 03:30:00"}},
		{"0 */24 * * *", "2026-03-01 00:00:00", []string{"2026-03-02 00:00:00", "2026-03-03 00:00:00"}},
		{"0 0 * * SAT-SUN", "2026-03-01 00:00:00", []string{"2026-03-07 00:00:00", "2026-03-08 00:00:00", "2026-03-14 00:00:00"}},
		{"0 0 * * SUN-SUN", "2026-03-01 00:00:00", []string{"2026-03-08 00:00:00"}},
		{" TZ=UTC\t@daily ", "2026-03-01 00:00:00", []string{"2026-03-02 00:00:00"}},
		{"@every 90s", "2026-03-01 10:00:01", []string{"2026-03-01 10:01:30", "2026-03-01 10:03:00"}},
		// Berlin skips 2:00–3:00 on 29 March and has it twice on 25 October.
		{"CRON_TZ=Europe/Berlin 30 2 * * *", "2026-03-28 00:00:00", []string{"2026-03-28 01:30:00", "2026-03-29 01:00:00", "2026-03-30 00:30:00"}},
		{"CRON_TZ=Europe/Berlin 30 2 * * *", "2026-10-24 12:00:00", []string{"2026-10-25 00:30:00", "2026-10-26 01:30:00"}},
		{"CRON_TZ=Europe/Berlin 30 * * * *", "2026-03-29 00:00:00", []string{"2026-03-29 00:30:00", "2026-03-29 01:30:00"}},
		{"CRON_TZ=Europe/Berlin 30 * * * *", "2026-10-25 00:00:00", []string{"2026-10-25 00:30:00", "2026-10-25 01:30:00", "2026-10-25 02:30:00"}},
		// Cairo skips the first hour of Friday, 24 April.
		{"CRON_TZ=Africa/Cairo @daily", "2026-04-23 12:00:00", []string{"2026-04-23 22:00:00", "2026-04-24 21:00:00"}},
		{"CRON_TZ=Africa/Cairo 0 3 * * FRI", "2026-04-23 12:00:00", []string{"2026-04-24 00:00:00", "2026-05-01 00:00:00"}},
		{"TZ=Asia/Kolkata @daily", "2026-03-01 00:00:00", []string{"2026-03-01 18:30:00"}},
		{"CRON_TZ=Europe/Berlin 0 4 * * *", "2026-03-28 12:00:00", []string{"2026-03-29 02:00:00", "2026-03-30 02:00:00"}},
	}
	for _, c := range cases {
		s, err := cron.Parse(c.schedule)
		if err != nil {
			t.Errorf("%s: %v", c.schedule, err)
			continue
		}
		if err := (intent.App{Name: "a", Schedule: c.schedule, Run: intent.Run{Command: []string{"true"}}}).Validate(); err != nil {
			t.Errorf("%s: %v", c.schedule, err)
		}
		from := at(c.from)
		for _, want := range c.want {
			next := s.Next(from)
			if !next.Equal(at(want)) {
				t.Errorf("%s after %s: %s, want %s", c.schedule, from, next, want)
			}
			if last := s.Last(from, next); !last.Equal(next) {
				t.Errorf("%s: last up to %s is %s", c.schedule, next, last)
			}
			if last := s.Last(from, next.Add(-time.Second)); !last.IsZero() {
				t.Errorf("%s: %s lies before the next", c.schedule, last)
			}
			from = next
		}
	}
}

func TestCronSchedulesAreRewrittenToMatchDaysAsDebianCronDoes(t *testing.T) {
	for s, want := range map[string]string{
		"0 0 */2 * MON": "0 0 */2 * &MON", "TZ=UTC 0 0 1-7 * */7": "TZ=UTC 0 0 1-7 * &*/7",
		"0 0 */2 * &MON": "", "0 0 */2 * *": "", "0 0 ? * */2": "", "0 0 1 * MON": "", "@daily": "",
	} {
		if got := cron.WithDebianDayMatching(s); got != cmp.Or(want, s) {
			t.Errorf("%s: %s", s, got)
		}
	}
}

func TestInvalidSchedulesAreRefused(t *testing.T) {
	for _, s := range []string{
		"", "CRON_TZ=Europe/Berlin", "CRON_TZ=Nowhere/Atall 0 0 * * *", "0 0 31 2 *",
		"@every 0s", "@every 1500ms", "@every -2s", "61 * * * *", "@fortnightly",
	} {
		if _, err := cron.Parse(s); err == nil {
			t.Errorf("%q was accepted", s)
		}
	}
}

// FuzzParse: a schedule that validation accepts is parsed or refused with a message, and due
// times rise.
func FuzzParse(f *testing.F) {
	for _, s := range []string{
		"@hourly", "*/15 0-6/2 1,15 JAN-mar MON-7", "CRON_TZ=Europe/Berlin 0 0 31 12 7",
		"TZ=UTC @every 90s", "TZ=", "0 0 30 2 *", "0 */24 ? * &SAT-SUN", "0 0 */2 * 5-0/2",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		valid := intent.App{Name: "a", Schedule: s, Run: intent.Run{Command: []string{"true"}}}.Validate() == nil
		sched, err := cron.Parse(s)
		if valid && err != nil && sched != (cron.Schedule{}) {
			t.Fatalf("%q: %v, and a schedule", s, err)
		}
		if _, err := cron.Parse(cron.WithDebianDayMatching(s)); valid && s != "" && err != nil && !strings.Contains(err.Error(), "never comes") {
			t.Fatalf("%q is valid: %v", s, err)
		}
		if err != nil {
			return
		}
		from := at("2026-03-28 00:00:00")
		for range 3 {
			next := sched.Next(from)
			if next.IsZero() {
				return
			}
			if !next.After(from) {
				t.Fatalf("%q: %s is not after %s", s, next, from)
			}
			from = next
		}
	})
}
