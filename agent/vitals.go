package agent

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// shareVitals samples this host's gauges and gossips them until ctx ends.
func (m *meshMember) shareVitals(ctx context.Context) error {
	sampler := gossip.NewSampler(m.store.dir)
	emitted := time.Now()
	for {
		v := sampler.Sample(ctx)
		if n := m.raft.Node(); m.events.diskMonitor.WhyUnwritable() != "" || n != nil && n.Status().LowSpace {
			v.Bits |= mesh.BitLowSpace
		}
		m.pool.PublishVitals(v)

		if time.Since(emitted) >= vitalsEventEvery {
			emitted = time.Now()
			m.events.emit(eventlog.New(eventlog.HostSubject(m.self.Name), events.HostVitals{
				CPU: max(v.CPU, 0), Memory: max(v.Memory, 0), Disk: max(v.Disk, 0), Pressure: max(v.Pressure, 0),
				Copies: len(m.copies.Reports()),
			}))
		}

		interval := sleep.UntilNextTick(gossip.SampleInterval * time.Duration(m.load.SlowdownFactor()))
		before := bootclock.Now()
		if !sleep.For(ctx, interval) {
			return nil
		}
		if now := bootclock.Now(); now-before >= interval+minPauseGap {
			m.events.emit(eventlog.New(eventlog.HostSubject(m.self.Name), events.HostPaused{GapMS: (now - before - interval).Milliseconds()}))
		}
	}
}

// minPauseGap is the threshold for the HostPaused event. If a timer fires at least this late, the host was suspended or
// starved of CPU.
const minPauseGap = 2 * time.Second

// vitalsEventEvery is how often a host's vitals become an event: rarely, so that they do not
// push other events out of the recorder.
const vitalsEventEvery = time.Minute
