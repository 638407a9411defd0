package agent

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/live"
	"github.com/ganglion-mesh/ganglion/internal/live/samples"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// liveParts run the live programs while this host leads, and measure their input on each host.
type liveParts struct {
	*live.Runner
	scrapes samples.Scrapes
}

func (l *liveParts) build(m *meshMember) {
	l.Runner = live.New(live.Config{
		Mesh: m.membership(), Observe: m.leader.Observations, Reports: m.leader.Reports(),
		Artifacts: m.packages.artifacts, Packages: m.packages.manager,
		Run: m.cfg.seams().RunProgram, Logger: m.log,
		Rights: func(st *state.State, p state.Program) (topology.Rights, error) {
			caller, err := rights.CallerOfProgram(st, p, time.Now())
			return caller.Rights(), err
		},
		Admit: func(ctx context.Context, st *state.State, p state.Program, put state.PutIntents) (state.Command, error) {
			return m.control.AdmitProgramChange(ctx, st, p, put) // m.control is built later
		},
	})
}

// sampleMetrics measures on this host the values that live programs read. A live program is a user's program that
// the leader runs to compute declarations, like an autoscaler.
func (m *meshMember) sampleMetrics(ctx context.Context, req peerapi.SampleRequest) peerapi.Samples {
	if m.cfg.seams().Sample != nil {
		return m.cfg.seams().Sample(req)
	}
	return samples.Sampler{
		HostAddr: m.self.IP, Assignments: m.assignments.Current, Reports: m.copies.Reports, Measure: m.copies.usage.Measure,
		Senses: m.reflexes.Sample, Traffic: m.readIngressTraffic, Scrapes: &m.live.scrapes,
	}.Sample(ctx, req)
}
