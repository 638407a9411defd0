package cron_test

import (
	"archive/zip"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
)

// clockJob is a schedule as the oracle reads it.
type clockJob struct {
	spec   string
	hourly bool
	due    func(wall time.Time) bool // of a whole minute
}

// jobsOf returns jobs of all kinds that are due on the day of a change.
func jobsOf(day time.Time) []clockJob {
	daily := func(hour, minute int) func(time.Time) bool {
		return func(w time.Time) bool { return w.Hour() == hour && w.Minute() == minute }
	}
	jobs := []clockJob{{"*/20 * * * *", true, func(w time.Time) bool { return w.Minute()%20 == 0 }}}
	for _, at := range [][2]int{{0, 0}, {0, 30}, {1, 0}, {2, 15}, {3, 0}, {23, 30}} {
		due := daily(at[0], at[1])
		jobs = append(jobs,
			clockJob{fmt.Sprintf("%d %d * * *", at[1], at[0]), false, due},
			clockJob{fmt.Sprintf("%d %d * * %d", at[1], at[0], day.Weekday()), false, func(w time.Time) bool { return due(w) && w.Weekday() == day.Weekday() }},
			clockJob{fmt.Sprintf("%d %d %d * *", at[1], at[0], day.Day()), false, func(w time.Time) bool { return due(w) && w.Day() == day.Day() }})
	}
	return jobs
}

// wallAt returns the zone's wall time at t, written as UTC.
func wallAt(t time.Time) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), 0, 0, time.UTC)
}

// oracle walks through all minutes from one time to another, watching the clock
// of the zone as cron does.
func oracle(walls []time.Time, from time.Time, job clockJob) (due []time.Time) {
	latest := walls[0]
	for i, wall := range walls[1:] {
		at := from.Add(time.Duration(i+1) * time.Minute)
		if job.hourly {
			if job.due(wall) {
				due = append(due, at)
			}
			continue
		}
		for ran := false; latest.Before(wall); {
			latest = latest.Add(time.Minute)
			if job.due(latest) && !ran {
				due, ran = append(due, at), true
			}
		}
	}
	return due
}

// TestSchedulesAcrossDaylightSavingChanges compares due times with those of an oracle,
// around each change of any zone in some years.
func TestSchedulesAcrossDaylightSavingChanges(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{} // many zones change alike
	changes := 0
	for _, name := range zones(t) {
		zone, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		for at := time.Date(2023, 1, 1, 0, 0, 0, 0, zone); ; changes++ {
			_, at = at.ZoneBounds()
			if at.IsZero() || at.Year() > 2025 {
				break
			}
			kind := fmt.Sprint(at.Unix(), at, at.Add(-1))
			if !seen[kind] {
				seen[kind] = true
				checkChange(t, name, at)
			}
		}
	}
	if changes < 300 {
		t.Errorf("only %d changes of clocks were found", changes)
	}
}

func checkChange(t *testing.T, zone string, change time.Time) {
	t.Helper()
	from := change.Add(-26 * time.Hour).Truncate(time.Minute)
	var walls []time.Time
	for i := range 52 * 60 {
		walls = append(walls, wallAt(from.Add(time.Duration(i)*time.Minute)))
	}
	to := from.Add(time.Duration(len(walls)-1) * time.Minute)
	for _, job := range jobsOf(change) {
		sched, err := cron.Parse("CRON_TZ=" + zone + " " + job.spec)
		if err != nil {
			t.Fatal(err)
		}
		var got []time.Time
		for at := sched.Next(from); !at.After(to); at = sched.Next(at) {
			got = append(got, at)
		}
		if want := oracle(walls, from, job); !equal(got, want) {
			t.Errorf("%s in %s around %s:\n got %s\nwant %s", job.spec, zone, change, got, want)
		}
	}
}

func equal(a, b []time.Time) bool {
	for i := range a {
		if i >= len(b) || !a[i].Equal(b[i]) {
			return false
		}
	}
	return len(a) == len(b)
}

// zones lists the zones that come with Go.
func zones(t *testing.T) (names []string) {
	t.Helper()
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	r, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(root)), "lib", "time", "zoneinfo.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for _, f := range r.File {
		if !strings.HasSuffix(f.Name, "/") {
			names = append(names, f.Name)
		}
	}
	return names
}
