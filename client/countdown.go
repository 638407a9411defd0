package client

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// countdown is a timer that can be paused.
type countdown struct {
	timer *time.Timer
	left  time.Duration // the time that remained when the countdown was last paused or resumed
	since time.Time     // when the countdown last resumed; zero while it is paused
}

func newCountdown(d time.Duration, expire func()) *countdown {
	return &countdown{timer: time.AfterFunc(d, expire), left: d, since: time.Now()}
}

// reset sets the time that is left, and resumes the countdown.
func (c *countdown) reset(d time.Duration) {
	c.left, c.since = d, time.Now()
	c.timer.Reset(d)
}

// pause pauses or resumes the countdown.
func (c *countdown) pause(on bool) {
	switch paused := c.since.IsZero(); {
	case on && !paused:
		c.timer.Stop()
		c.left, c.since = c.left-time.Since(c.since), time.Time{}
	case !on && paused:
		c.reset(c.left)
	}
}

// anyCopyInState reports whether a copy of an app is in one of the states.
func anyCopyInState(st AppStatus, states ...topology.CopyState) bool {
	return slices.ContainsFunc(st.Copies, func(cp CopyStatus) bool { return slices.Contains(states, cp.State) })
}
