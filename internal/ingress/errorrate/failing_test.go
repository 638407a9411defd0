package errorrate

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
)

// step is some readings, ten seconds apart, each with so many more requests.
type step struct {
	readings                   int
	good, bad, left, abandoned uint64
	hanging, stray             uint64
}

func TestTrackerReportsHowLongMostRequestsHaveBeenFailing(t *testing.T) {
	const none = -1
	for name, c := range map[string]struct {
		steps   []step
		seconds int
	}{
		"well":                       {[]step{{readings: 20, good: 50}}, none},
		"a third fails":              {[]step{{readings: 20, good: 40, bad: 20}}, none},
		"clients leave at once":      {[]step{{readings: 20, left: 50}}, none},
		"four failures":              {[]step{{readings: 4, bad: 1}}, none},
		"all fail":                   {[]step{{readings: 7, bad: 50}}, 60},
		"all fail after good times":  {[]step{{readings: 99, good: 50}, {readings: 8, bad: 51}}, 70},
		"one burst":                  {[]step{{readings: 1, bad: 50}, {readings: 30}}, 0},
		"one burst long ago":         {[]step{{readings: 1, bad: 50}, {readings: 61}}, none},
		"fixed":                      {[]step{{readings: 20, bad: 50}, {readings: 2, good: 50}}, none},
		"a crawler at one URL":       {[]step{{readings: 20, bad: 2, stray: 2}}, none},
		"a crawler in an outage":     {[]step{{readings: 7, bad: 9, stray: 2}}, 60},
		"clients give up":            {[]step{{readings: 7, abandoned: 9}}, 60},
		"clients wait":               {[]step{{readings: 3, good: 50}, {readings: 6}, {readings: 1, hanging: 9}}, 60},
		"a few wait, most are well":  {[]step{{readings: 20, good: 50, hanging: 9}}, none},
		"waiting clients are served": {[]step{{readings: 3, hanging: 9}, {readings: 1, good: 9}}, none},
		"a check each minute": {[]step{
			{readings: 1, bad: 1}, {readings: 5}, {readings: 1, bad: 1}, {readings: 5},
			{readings: 1, bad: 1}, {readings: 5}, {readings: 1, bad: 1}, {readings: 5}, {readings: 1, bad: 1},
		}, 240},
	} {
		var tracker Tracker
		now, sum := time.Unix(1e9, 0), api.Traffic{App: "web", Version: "v1", Codes: map[int]uint64{500: 1000}} // before the agent's start
		tracker.Add([]api.Traffic{sum}, now)
		for _, s := range c.steps {
			for range s.readings {
				now, sum.Codes = now.Add(readInterval), maps.Clone(sum.Codes)
				sum.Codes[200], sum.Codes[500], sum.Codes[499] = sum.Codes[200]+s.good, sum.Codes[500]+s.bad, sum.Codes[499]+s.left+s.abandoned
				sum.Abandoned, sum.Hanging, sum.Stray = sum.Abandoned+s.abandoned, s.hanging, sum.Stray+s.stray
				tracker.Add([]api.Traffic{sum}, now)
			}
		}
		got := none
		for _, r := range tracker.Reports() {
			got = r.Seconds
		}
		if got != c.seconds {
			t.Errorf("%s: %+v, want %d seconds", name, tracker.Reports(), c.seconds)
		}
	}
}

func TestOnlyARecentSuccessCountsAsServing(t *testing.T) {
	var tracker Tracker
	now := time.Unix(1e9, 0)
	serves := func(after time.Duration, good, bad uint64) bool {
		now = now.Add(after)
		tracker.Add([]api.Traffic{{App: "web", Version: "v1", Codes: map[int]uint64{200: good, 500: bad}}}, now)
		return len(tracker.TrafficHealth(now).Served) > 0
	}

	switch {
	case serves(0, 0, 0):
		t.Error("it serves before any request")
	case !serves(readInterval, 1, 0):
		t.Error("a success does not count")
	case serves(readInterval, 1, 50):
		t.Error("it serves while it fails")
	case serves(2*forgetAfter, 1, 50):
		t.Error("it serves because its visitors have left")
	case !serves(readInterval, 9, 50):
		t.Error("it does not serve after the repair")
	case serves(successValidity, 9, 50):
		t.Error("an old success counts")
	}
}

func TestFailuresOfALostCopyAreForgotten(t *testing.T) {
	var tracker Tracker
	now := time.Now()
	for _, failed := range []uint64{0, 158} {
		tracker.Add([]api.Traffic{{App: "web", Version: "v1", Codes: map[int]uint64{502: failed}}}, now)
	}
	before := len(tracker.Reports())
	if tracker.forgetFailures([]string{"web"}); before != 1 || len(tracker.Reports()) != 0 {
		t.Errorf("%d reports became %v", before, tracker.Reports())
	}
}

func TestEachEjectionIsAnEvent(t *testing.T) {
	var got []string
	log := ejectionLog{record: func(d eventlog.Draft) events.Event {
		got = append(got, d.Subject+" "+d.Data.(events.Payload).EventType())
		return events.Event{}
	}}
	// The last ejection begins and ends between two readings.
	for _, counts := range []api.CopyTraffic{{Ejections: 1}, {Ejections: 2, Outlier: true}, {Ejections: 2, Outlier: true}, {Ejections: 2}, {Ejections: 3}} {
		log.recordChanges([]api.Traffic{{App: "web", Copies: map[int]api.CopyTraffic{1: counts}}})
	}
	if want := slices.Repeat([]string{"app/web/1 app.diverted", "app/web/1 app.undiverted"}, 2); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
