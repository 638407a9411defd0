package agent

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/samples"
)

// sample measures on this host the values that live programs read.
func (m *member) sample(ctx context.Context, req api.SampleRequest) api.Samples {
	if m.cfg.Seams.Sample != nil {
		return m.cfg.Seams.Sample(req)
	}
	return samples.Sampler{
		HostAddr: m.self.IP, Assignments: m.assignments.Current, Reports: m.copies.Reports, Measure: m.usage.Measure,
		Senses: m.reflexes.Sample, Traffic: m.traffic, Scrapes: &m.scrapes,
	}.Sample(ctx, req)
}
