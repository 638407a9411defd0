package main

import (
	"errors"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestCopyCountScalesWithTheRequestRate(t *testing.T) {
	for rate, want := range map[float64]int{0: 1, 50: 1, 51: 2, 1e6: 10} {
		view := intent.ViewData{Apps: map[string]intent.AppData{"web": {Requests: []intent.Sample{{Value: rate}}}}}
		if out, err := intent.Eval(declare, view); err != nil || out.Apps[0].Copies() != want {
			t.Errorf("%v requests a second: %+v, %v; want %d copies", rate, out.Apps, err, want)
		}
	}
}

func TestWithoutLoadDataOnlyANewAppGetsTheDefaultCopyCount(t *testing.T) {
	if out, err := intent.Eval(declare, intent.ViewData{}); err != nil || out.Apps[0].Copies() != 1 {
		t.Errorf("%+v, %v; want one copy", out.Apps, err)
	}
	out, err := intent.Eval(declare, intent.ViewData{Apps: map[string]intent.AppData{"web": {Wanted: 4}}})
	if !errors.Is(err, intent.ErrMissing) || len(out.Apps) > 0 {
		t.Errorf("%+v, %v; want a missing value", out.Apps, err)
	}
}
