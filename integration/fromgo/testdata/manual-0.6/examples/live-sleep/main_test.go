package main

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestOneRequestWakesTheApp(t *testing.T) {
	for rate, want := range map[float64]int{0: 0, 1.0 / 30: 1, 100: 1} {
		view := intent.ViewData{Apps: map[string]intent.AppData{"docs": {Requests: []intent.Sample{{Value: rate}}}}}
		if out, err := intent.Eval(declare, view); err != nil || out.Apps[0].Copies() != want {
			t.Errorf("%v requests a second: %+v, %v; want %d copies", rate, out.Apps, err, want)
		}
	}
}
