package units

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
)

var calendars = map[string]string{
	"daily": "0 0 * * *", "hourly": "0 * * * *", "minutely": "* * * * *", "weekly": "0 0 * * MON", "quarterly": "0 0 1 1,4,7,10 *",
	"*-*-* 00,12:00:00": "0 0,12 * * *", "*:0/15": "0-59/15 * * * *", "Sat,Sun 8..18/2:05": "5 8-18/2 * * SAT,SUN",
	"Monday..Friday 3:30": "30 3 * * MON-FRI", "Fri..Sun *-*-*": "0 0 * * FRI-SUN", "Mon *-*-01..07 03:00": "0 3 1-7 * &MON",
	"12-24 18:00": "0 18 24 12 *", "*-2/3-1/10": "0 0 1-31/10 2-12/3 *", "wed, 17:48": "48 17 * * WED",
}

func TestCalendarToCron(t *testing.T) {
	for event, want := range calendars {
		if got, zone, err := calendarToCron(event + " Asia/Tokyo"); got != want || zone != "Asia/Tokyo" || err != nil {
			t.Errorf("%s: %q in %q, %v; want %q", event, got, zone, err, want)
		}
	}
	for event, want := range map[string]string{
		"2030-01-01": "no year", "*:*:0/10": "no seconds", "*-02~01": "no form", "nightly": "no calendar", "1": "no calendar",
	} {
		if _, _, err := calendarToCron(event); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", event, err, want)
		}
	}
}

func TestSchedulesAreDueWhenSystemdSaysSo(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("needs systemd-analyze")
	}
	for event, text := range calendars {
		cmd := exec.Command("systemd-analyze", "calendar", "--iterations=20", "--base-time=2030-01-01 00:00:00", event)
		cmd.Env = []string{"TZ=UTC"}
		out, err := cmd.Output()
		schedule, parseErr := cron.Parse(text)
		times := regexp.MustCompile(`\w{3} (20\d\d-\d\d-\d\d \d\d:\d\d:\d\d) UTC`).FindAllStringSubmatch(string(out), -1)
		if err != nil || parseErr != nil || len(times) != 20 {
			t.Fatalf("%s: %v, %v\n%s", event, err, parseErr, out)
		}

		due := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
		for _, want := range times {
			if due = schedule.Next(due); due.UTC().Format(time.DateTime) != want[1] {
				t.Fatalf("%s is due at %v, and for systemd at %s", event, due, want[1])
			}
		}
	}
}
