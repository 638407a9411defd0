package agent

import (
	"log/slog"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/overload"
)

func TestSignsOfOverloadedVotersSlowAgentsOnlyInALargeMesh(t *testing.T) {
	for _, c := range []struct {
		hosts int
		led   bool

		afterHandshake, afterElections int
	}{{200, false, 8, 8}, {200, true, 1, 8}, {32, false, 1, 1}} {
		var meter overload.Meter
		w := voterOverloadWatch{meter: &meter, hosts: func() int { return c.hosts }, hasLeader: func() bool { return c.led }, log: slog.New(slog.DiscardHandler)}
		if w.observeHandshake(5 * time.Second); meter.SlowdownFactor() != c.afterHandshake {
			t.Errorf("%+v: slowdown %d after a late handshake", c, meter.SlowdownFactor())
		}
		w.observeElection()
		if w.observeElection(); meter.SlowdownFactor() != c.afterElections || meter.LocalSlowdownFactor() != 1 {
			t.Errorf("%+v: slowdown %d after two elections, its own %d", c, meter.SlowdownFactor(), meter.LocalSlowdownFactor())
		}
	}
}
