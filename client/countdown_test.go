package client

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCountdownKeepsItsTimeOverAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun, expired := time.Now(), make(chan struct{})
		c := newCountdown(3*time.Second, func() { close(expired) })
		for _, paused := range []bool{false, true, true, false, true} {
			c.pause(paused)
			time.Sleep(time.Second)
		}
		c.pause(false)
		<-expired
		if took := time.Since(begun); took != 6*time.Second {
			t.Errorf("expired after %s, want 3s and 3s of pauses", took)
		}
	})
}
