package main

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAppRunsInOfficeHours(t *testing.T) {
	for at, want := range map[string]int{
		"Mon, 07 Jan 2030 07:59:59 +0100": 0,
		"Mon, 07 Jan 2030 08:00:00 +0100": 1,
		"Fri, 05 Jul 2030 17:59:59 +0200": 1,
		"Fri, 05 Jul 2030 18:00:00 +0200": 0,
		"Sat, 06 Jul 2030 12:00:00 +0200": 0,
	} {
		now, err := time.Parse(time.RFC1123Z, at)
		if err != nil {
			t.Fatal(err)
		}
		if out, err := intent.Eval(declare, intent.ViewData{Time: now}); err != nil || out.Apps[0].Copies() != want {
			t.Errorf("%s: %+v, %v; want %d copies", at, out.Apps, err, want)
		}
	}
}
