package workload

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestGraceAtAShutdownIsBounded(t *testing.T) {
	for grace, want := range map[intent.Duration]time.Duration{intent.Second: 0, 90 * intent.Second: 90 * time.Second, 720 * intent.Hour: 10 * time.Minute} {
		if got := StopSettingsOf(intent.App{Stop: intent.Stop{Grace: grace}}).Grace; got != want {
			t.Errorf("a grace of %v gives %v, want %v", grace, got, want)
		}
	}
}
