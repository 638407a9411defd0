package leader

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// probeTimeout is the TCP connect timeout for probing a host that looks dead. Such a host is probed twice per heartbeat
// interval.
const probeTimeout = time.Second

// hostProber distinguishes a hung agent from a dead host. If the agent hangs, the kernel still
// accepts connections to the mesh port, and the copies keep running. A host that is gone or cut
// off does not answer, and a host whose agent has ended refuses. Only the leader's loop uses
// it.
type hostProber struct {
	net     mesh.Dialer
	pace    mesh.AdaptiveTiming
	reports *HostReports
	asked   map[string]time.Time
	calls   sync.WaitGroup
}

// probe dials each host that looks dead, in the background, and stores the results in the host
// reports. After ending ctx, the caller waits for p.calls.
func (p *hostProber) probe(ctx context.Context, obs state.Observations, members []gossip.Member, now time.Time) {
	every := p.pace.Heartbeat() / 2
	for name, h := range obs.Hosts {
		if h.Alive || now.Sub(p.asked[name]) < every {
			continue
		}
		p.asked[name] = now
		m, _ := gossip.Find(members, name)
		addr := m.Tags[mesh.TagMesh]
		p.calls.Go(func() {
			if answer := p.dial(ctx, addr); ctx.Err() == nil {
				p.reports.recordProbe(name, answer)
			}
		})
	}
}

// dialAnswer is how the mesh port of a host answers a connection.
type dialAnswer int

const (
	dialUnanswered dialAnswer = iota
	dialRefused
	dialAccepted
)

func (p *hostProber) dial(ctx context.Context, addr string) dialAnswer {
	if addr == "" {
		return dialUnanswered
	}
	ctx, cancel := context.WithTimeout(ctx, p.pace.ScaleByLoad(probeTimeout))
	defer cancel()

	conn, err := p.net.Dial(ctx, addr)
	switch {
	case err == nil:
		conn.Close()
		return dialAccepted
	case errors.Is(err, syscall.ECONNREFUSED):
		return dialRefused
	}
	return dialUnanswered
}
