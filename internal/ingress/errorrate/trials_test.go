package errorrate

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestErrorRateCountsOnlyTheCurrentRolloutAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var trial names.MonitoredRollout
		var failure error
		changed, reads, counts := make(chan struct{}), 0, map[string][2]uint64{} // 200 and 500, by version
		locked := func(f func()) {
			mu.Lock()
			defer mu.Unlock()
			f()
		}
		c := &RolloutRequestCounter{
			Apps: func() (apps map[string]names.App) {
				locked(func() { apps = map[string]names.App{"web": {Trial: trial}, "db": {}} })
				return apps
			},
			Changed: func() (ch <-chan struct{}) { locked(func() { ch = changed }); return ch },
			Read: func(context.Context) (list []api.Traffic, err error) {
				locked(func() {
					for version, n := range counts {
						list = append(list, api.Traffic{App: "web", Version: version, Codes: map[int]uint64{200: n[0], 500: n[1]}})
					}
					reads, err = reads+1, failure
				})
				return list, err
			},
			Every: func() time.Duration { return time.Second }, Counted: func() {},
		}
		go c.Run(t.Context())
		after := func(wait time.Duration, change func(), want ...peerapi.TrialReport) {
			t.Helper()
			locked(func() {
				change()
				close(changed)
				changed = make(chan struct{})
			})
			time.Sleep(wait)
			synctest.Wait()
			if got := c.Reports(); !slices.Equal(got, want) {
				t.Fatalf("got %+v, want %+v", got, want)
			}
		}
		report := func(started, requests, errors uint64, counted, age int64) peerapi.TrialReport {
			return peerapi.TrialReport{App: "web", Started: started, Requests: requests, Errors: errors, CountedMS: counted, AgeMS: age}
		}
		after(time.Hour, func() { counts["new"] = [2]uint64{0, 100} })
		after(0, func() { trial = names.MonitoredRollout{Version: "new", Started: 7} }, report(7, 0, 0, 0, 0))
		after(time.Second, func() {
			counts["new"], counts["old"], counts[""] = [2]uint64{8, 102}, [2]uint64{0, 50}, [2]uint64{0, 50}
		}, report(7, 10, 2, 1000, 0))
		after(3*time.Second, func() { failure = errors.New("no answer") }, report(7, 10, 2, 1000, 3000))
		after(time.Second, func() { failure, counts["new"] = nil, [2]uint64{4, 1} }, report(7, 15, 3, 5000, 0)) // the ingress has restarted
		after(time.Second, func() { trial.Started = 9 }, report(9, 0, 0, 1000, 0))
		after(time.Hour, func() { trial = names.MonitoredRollout{} })
		if reads != 8 {
			t.Errorf("%d readings", reads)
		}
	})
}
