package mesh

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// The timing of port probes.
const (
	TryTimeout = 2 * time.Second // how long a probed port has to answer
	roundGap   = time.Second     // minimum time between two rounds of probes
	RecheckGap = 10 * time.Second

	roundGapPerHost = 20 * time.Millisecond // minimum time between rounds, per host of the mesh, since each round sorts all hosts
)

// PortProber probes the ports of other hosts, as package reach plans it. The leader compares
// the results of all hosts.
type PortProber struct {
	name              string
	pool              *gossip.Pool
	net               Dialer
	connections       *HostConnections
	pace              AdaptiveTiming
	log               *slog.Logger
	changed           chan<- struct{}   // cap 1: signalled when the result changes
	wake              chan struct{}     // capacity 1; signals Run that a probe may be due earlier
	onMeshPortFailure func(host string) // called after each failed probe of a host's mesh port
	calls             sync.WaitGroup

	mu          sync.Mutex
	schedule    reach.PortProbeTracker
	lastRecheck time.Time
}

// NewPortProber returns a PortProber. It signals the channel whenever its result changes, and calls the callback after each
// failed probe of a host's mesh port.
func NewPortProber(m Membership, changed chan<- struct{}, onMeshPortFailure func(host string), log *slog.Logger) *PortProber {
	return &PortProber{
		name: m.Self.Name, pool: m.Pool, net: m.Links.net, connections: m.Links, pace: m.Pace, log: log,
		changed: changed, onMeshPortFailure: onMeshPortFailure, wake: make(chan struct{}, 1),
	}
}

// Run sends the probes that are due until ctx ends.
func (p *PortProber) Run(ctx context.Context) error {
	defer p.calls.Wait()
	for {
		gossiped, now := p.pool.Changed(), time.Now()
		var tries []reach.Try
		if p.pace.Slowdown() == 1 { // an overloaded host's probes would time out on healthy ports
			tries = BuildProbeRing(p.pool.Members(), now).ProbeTargetsOf(p.name)
		}

		p.mu.Lock()
		due := p.schedule.DueTargets(tries, now)
		next := p.schedule.Next(now)
		p.mu.Unlock()
		for _, t := range due {
			to, _ := gossip.Find(p.pool.Members(), t.Host)
			p.calls.Go(func() { p.probe(ctx, t, to) })
		}

		if !sleep.For(ctx, max(roundGap, p.pace.ScaleByHostCount(roundGapPerHost))) {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-gossiped:
		case <-p.wake:
		case <-time.After(time.Until(next)):
		}
	}
}

// probeFailedFor is how long a failed host is still probed, because a host with a closed gossip port keeps failing and
// returning.
const probeFailedFor = time.Minute

// BuildProbeRing returns the ring that decides which hosts probe each other. It has the hosts that gossip sees alive, and those
// that failed a moment ago.
func BuildProbeRing(members []gossip.Member, now time.Time) reach.ProbeRing {
	var hosts []reach.Host
	for _, m := range members {
		if m.Status == gossip.StatusAlive || m.Status == gossip.StatusFailed && now.Sub(m.Since) < probeFailedFor {
			hosts = append(hosts, reach.Host{Name: m.Name, Server: m.Tags[TagNATS] != ""})
		}
	}
	return reach.NewProbeRing(hosts)
}

func (p *PortProber) probe(ctx context.Context, target reach.Try, member gossip.Member) {
	var err error
	switch target.Port {
	case reach.Gossip, reach.GossipUDP:
		err = p.pool.ProbeGossipPort(target.Host, target.Port == reach.GossipUDP, TryTimeout)
	default:
		err = p.connect(ctx, target, portAddr(member, target.Port))
		if target.Port == reach.Mesh && ctx.Err() == nil {
			p.connections.silent.record(portAddr(member, target.Port), err == nil, time.Now())
		}
	}
	if ctx.Err() != nil {
		return
	}

	p.mu.Lock()
	changed, missed := p.schedule.RecordProbeResult(target, err == nil, time.Now())
	p.mu.Unlock()
	if err != nil {
		wakeup.Send(p.wake) // a failed probe is repeated soon, so Run must reschedule
	}
	if err != nil && target.Port == reach.Mesh {
		p.onMeshPortFailure(target.Host)
	}

	if !changed {
		return
	}
	if missed {
		p.log.Warn("another host cannot be reached", "host", target.Host, "port", PortNumber(member, target.Port), "kind", target.Port, "error", err)
	}
	wakeup.Send(p.changed)
}

// connect opens a connection and closes it. At the mesh port it also sends a large packet. Its loss does not close the port,
// but has the path examined.
func (p *PortProber) connect(ctx context.Context, target reach.Try, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, TryTimeout)
	defer cancel()
	conn, err := p.net.Dial(ctx, addr)
	if err != nil {
		return err
	}
	if target.Port != reach.Mesh {
		return conn.Close()
	}

	if errors.Is(trust.Echo(ctx, conn, true), context.DeadlineExceeded) {
		p.onMeshPortFailure(target.Host)
	}
	return nil
}

// Recheck schedules an early probe of the ports that were last found open. Call it when a request to another host fails,
// because one of them may just have been blocked.
func (p *PortProber) Recheck() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := time.Now(); now.Sub(p.lastRecheck) >= RecheckGap {
		p.lastRecheck = now
		p.schedule.ReprobeOpenPorts(now)
		wakeup.Send(p.wake)
	}
}

// Result returns the ports of other hosts that this host cannot reach.
func (p *PortProber) Result() reach.Result {
	p.mu.Lock()
	res := p.schedule.Result()
	p.mu.Unlock()
	res.Deaf = len(res.Missed) > 0 && p.pool.ReceivesNoUDP()
	return res
}

// portAddr returns the gossiped address of a port of another host.
func portAddr(m gossip.Member, p reach.Port) string {
	switch p {
	case reach.Mesh:
		return m.Tags[TagMesh]
	case reach.NATS:
		return net.JoinHostPort(m.Addr, m.Tags[TagNATS])
	case reach.Cluster:
		return net.JoinHostPort(m.Addr, m.Tags[TagCluster])
	}
	return net.JoinHostPort(m.Addr, strconv.Itoa(m.Port))
}

// PortNumber returns the number of a port of another host.
func PortNumber(m gossip.Member, p reach.Port) int {
	_, port, _ := net.SplitHostPort(portAddr(m, p))
	n, _ := strconv.Atoi(port)
	return n
}
