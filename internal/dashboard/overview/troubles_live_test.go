package overview

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestBlockedLiveProgramsAreListed(t *testing.T) {
	waits := topology.Hold{Kind: topology.HoldLowering, Why: "it waits"}
	for _, c := range []struct {
		program api.LiveStatus
		level   troubles.Level
		command string
	}{
		{api.LiveStatus{}, troubles.Well, ""},
		{api.LiveStatus{Holds: []topology.Hold{waits}}, troubles.Well, ""},
		{api.LiveStatus{Paused: true}, troubles.Notice, "ganglion live resume infra"},
		{api.LiveStatus{Holds: []topology.Hold{waits, {Kind: topology.HoldFailed}}}, troubles.Warning, "ganglion live show infra"},
		{api.LiveStatus{Holds: []topology.Hold{{Kind: topology.HoldApproval}}}, troubles.Warning, "ganglion live approve infra"},
	} {
		c.program.Set = "infra"
		o := Build(Input{Mesh: api.Mesh{Live: []api.LiveStatus{c.program}}}, time.Time{})
		if o.Level != c.level || c.level != troubles.Well && o.Troubles[0].Command != c.command {
			t.Errorf("%+v: %s, %+v", c.program, o.Level, o.Troubles)
		}
	}
}
