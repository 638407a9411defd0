package main

import (
	"errors"
	"os"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

// workers returns the count of the app worker, or -1 if it is not declared.
func workers(out intent.Output) int {
	for _, app := range out.Apps {
		if app.Name == "worker" {
			return app.Copies()
		}
	}
	return -1
}

// TestWorkersFollowTheQueue varies a fixture that ganglion live view has written.
func TestWorkersFollowTheQueue(t *testing.T) {
	fixture, err := os.ReadFile("testdata/view.json")
	if err != nil {
		t.Fatal(err)
	}
	view, err := intent.ParseView(fixture)
	if err != nil {
		t.Fatal(err)
	}
	for waiting, want := range map[float64]int{0: 2, 200: 2, 201: 3, 900: 9, 2000: 20, 1e6: 20} {
		view.Apps["queue"].Metrics["jobs_waiting"][0].Value = waiting
		if out, err := intent.Eval(declare, view); err != nil || workers(out) != want {
			t.Errorf("%v jobs: %d workers, %v; want %d", waiting, workers(out), err, want)
		}
	}
}

func TestNoWorkersAreDeclaredWhileTheQueueMetricIsMissing(t *testing.T) {
	out, err := intent.Eval(declare, intent.ViewData{})
	if !errors.Is(err, intent.ErrMissing) || len(out.Apps) != 2 || workers(out) != -1 {
		t.Errorf("apps %+v, %v; want redis and queue, and a missing value", out.Apps, err)
	}
}
