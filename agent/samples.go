package agent

import (
	"context"

	"github.com/ganglion-mesh/ganglion/internal/live/samples"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// sampleMetrics measures on this host the values that live programs read. A live program is a user's program that
// the leader runs to compute declarations, like an autoscaler.
func (m *meshMember) sampleMetrics(ctx context.Context, req peerapi.SampleRequest) peerapi.Samples {
	if m.cfg.seams().Sample != nil {
		return m.cfg.seams().Sample(req)
	}
	return samples.Sampler{
		HostAddr: m.self.IP, Assignments: m.assignments.Current, Reports: m.copies.Reports, Measure: m.usage.Measure,
		Senses: m.reflexes.Sample, Traffic: m.readIngressTraffic, Scrapes: &m.scrapes,
	}.Sample(ctx, req)
}
