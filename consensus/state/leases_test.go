package state_test

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
)

func TestLeaseTimersAreValidatedAgainstEachOther(t *testing.T) {
	const s, ms = time.Second, time.Millisecond
	for _, c := range []struct {
		t    Timers
		want string // of the error; empty: none
	}{
		{DefaultTimers(), ""},
		{Timers{s, 300 * ms, 2 * s}, ""},
		{Timers{10 * s, 5 * s, 17700 * ms}, "grace 17.7s is too short"}, // 17.723 s are needed
		{Timers{10 * s, 5 * s, 17723 * ms}, ""},
		{Timers{10 * s, 5 * s, 10 * s}, "two copies could run at once; want at least 17.7"},
		{Timers{499 * ms, s, 60 * s}, "want hold of at least"},
		{Timers{10 * s, 0, 60 * s}, "kill above 0"},
		{Timers{}, "want hold"},
		{Timers{10 * s, 5 * s, 2 * time.Hour}, "at most 1h"},
	} {
		err := c.t.Check()
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: %v, want %q", c.t, err, c.want)
		}
		if f := c.t.MaxShutdownTime(); err == nil && (f <= 0 || f+2*c.t.RenewInterval() >= c.t.Hold || f > 3*s) {
			t.Errorf("%+v: a fence of %s and one lost renewal do not fit into hold", c.t, f)
		}
	}
	if f := DefaultTimers().MaxShutdownTime(); f != 3*s {
		t.Errorf("fence is %s by default, want 3 s", f)
	}
}
