package agent

import (
	"log/slog"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/overload"
)

func TestLateHandshakesSlowOnlyALargeMeshWithoutALeader(t *testing.T) {
	for _, c := range []struct {
		hosts int
		led   bool
		want  int
	}{{200, false, 8}, {200, true, 1}, {32, false, 1}} {
		var meter overload.Meter
		watchHandshakes(&meter, func() int { return c.hosts }, func() bool { return c.led }, slog.New(slog.DiscardHandler))(5 * time.Second)
		if meter.Slowdown() != c.want || meter.Own() != 1 {
			t.Errorf("%+v: slowdown %d, of which its own %d", c, meter.Slowdown(), meter.Own())
		}
	}
}
