package mesh

import (
	"context"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/reach"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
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
	links             *Links
	pace              Pace
	log               *slog.Logger
	changed           chan<- struct{}   // cap 1: signalled when the result changes
	wake              chan struct{}     // capacity 1; signals Run that a probe may be due earlier
	onMeshPortFailure func(host string) // called after each failed probe of a host's mesh port
	calls             sync.WaitGroup

	mu          sync.Mutex
	book        reach.Book
	lastRecheck time.Time
}

// NewPortProber returns a PortProber. It signals the channel whenever its result changes, and calls the callback after each
// failed probe of a host's mesh port.
func NewPortProber(m Membership, changed chan<- struct{}, missed func(host string), log *slog.Logger) *PortProber {
	return &PortProber{
		name: m.Self.Name, pool: m.Pool, net: m.Links.net, links: m.Links, pace: m.Pace, log: log,
		changed: changed, onMeshPortFailure: missed, wake: make(chan struct{}, 1),
	}
}

// Run sends the probes that are due until ctx ends.
func (r *PortProber) Run(ctx context.Context) error {
	defer r.calls.Wait()
	for {
		gossiped, now := r.pool.Changed(), time.Now()
		var tries []reach.Try
		if r.pace.Slowdown() == 1 { // an overloaded host's probes would time out on healthy ports
			tries = RingOf(r.pool.Members(), now).Tries(r.name)
		}

		r.mu.Lock()
		due := r.book.Due(tries, now)
		next := r.book.Next(now)
		r.mu.Unlock()
		for _, t := range due {
			to, _ := gossip.Find(r.pool.Members(), t.Host)
			r.calls.Go(func() { r.probe(ctx, t, to) })
		}

		if !sleep.For(ctx, max(roundGap, r.pace.PerHost(roundGapPerHost))) {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-gossiped:
		case <-r.wake:
		case <-time.After(time.Until(next)):
		}
	}
}

// probeFailedFor is how long a failed host is still probed, because a host with a closed gossip port keeps failing and
// returning.
const probeFailedFor = time.Minute

// RingOf returns the ring that decides which hosts probe each other. It has the hosts that gossip sees alive, and those
// that failed a moment ago.
func RingOf(members []gossip.Member, now time.Time) reach.Ring {
	var hosts []reach.Host
	for _, m := range members {
		if m.Status == gossip.StatusAlive || m.Status == gossip.StatusFailed && now.Sub(m.Since) < probeFailedFor {
			hosts = append(hosts, reach.Host{Name: m.Name, Server: m.Tags[TagNATS] != "" && m.Tags[TagTried] != ""})
		}
	}
	return reach.NewRing(hosts)
}

func (r *PortProber) probe(ctx context.Context, t reach.Try, to gossip.Member) {
	var err error
	switch t.Port {
	case reach.Gossip, reach.GossipUDP:
		err = r.pool.Answers(t.Host, t.Port == reach.GossipUDP, TryTimeout)
	default:
		err = r.connect(ctx, portAddr(to, t.Port))
		if t.Port == reach.Mesh && ctx.Err() == nil {
			r.links.silent.record(portAddr(to, t.Port), err == nil, time.Now())
		}
	}
	if ctx.Err() != nil {
		return
	}

	r.mu.Lock()
	changed, missed := r.book.Note(t, err == nil, time.Now())
	r.mu.Unlock()
	if err != nil {
		wakeup.Send(r.wake) // a failed probe is repeated soon, so Run must reschedule
	}
	if err != nil && t.Port == reach.Mesh {
		r.onMeshPortFailure(t.Host)
	}

	if !changed {
		return
	}
	if missed {
		r.log.Warn("another host cannot be reached", "host", t.Host, "port", PortNumber(to, t.Port), "kind", t.Port, "error", err)
	}
	wakeup.Send(r.changed)
}

// connect opens a connection and closes it.
func (r *PortProber) connect(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, TryTimeout)
	defer cancel()
	conn, err := r.net.Dial(ctx, addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

// Recheck schedules an early probe of the ports that were last found open. Call it when a request to another host fails,
// because one of them may just have been blocked.
func (r *PortProber) Recheck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.lastRecheck) >= RecheckGap {
		r.lastRecheck = now
		r.book.Doubt(now)
		wakeup.Send(r.wake)
	}
}

// Result returns the ports of other hosts that this host cannot reach.
func (r *PortProber) Result() reach.Result {
	r.mu.Lock()
	res := r.book.Result()
	r.mu.Unlock()
	res.Deaf = len(res.Missed) > 0 && r.pool.Deaf()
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
