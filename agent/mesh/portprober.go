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
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// The pace of port probes.
const (
	TryTimeout = 2 * time.Second // for one port to answer
	roundGap   = time.Second     // minimum between two rounds of probes
	RecheckGap = 10 * time.Second

	roundGapPerHost = 20 * time.Millisecond // each round orders all hosts anew
)

// PortProber probes the ports of other hosts, as package reach plans it. The leader compares
// the results of all hosts.
type PortProber struct {
	name    string
	pool    *gossip.Pool
	net     Dialer
	links   *Links
	pace    Pace
	log     *slog.Logger
	changed chan<- struct{}   // cap 1: a report would carry another result
	wake    chan struct{}     // cap 1
	missed  func(host string) // see NewPortProber
	calls   sync.WaitGroup

	mu      sync.Mutex
	book    reach.Book
	doubted time.Time
}

// NewPortProber returns a PortProber that signals each new result on changed. It calls missed after
// each failure at the mesh port of a host.
func NewPortProber(m Membership, changed chan<- struct{}, missed func(host string), log *slog.Logger) *PortProber {
	return &PortProber{
		name: m.Self.Name, pool: m.Pool, net: m.Links.net, links: m.Links, pace: m.Pace, log: log,
		changed: changed, missed: missed, wake: make(chan struct{}, 1),
	}
}

// Run sends the probes that are due until ctx ends.
func (r *PortProber) Run(ctx context.Context) error {
	defer r.calls.Wait()
	for {
		gossiped, now := r.pool.Changed(), time.Now()
		var tries []reach.Try
		if r.pace.Slowdown() == 1 { // else the timeouts of probes would blame the ports
			tries = RingOf(r.pool.Members(), now).Tries(r.name)
		}
		r.mu.Lock()
		due := r.book.Due(tries, now)
		next := r.book.Next(now)
		r.mu.Unlock()
		for _, t := range due {
			to, _ := gossip.Find(r.pool.Members(), t.Host)
			r.calls.Go(func() { r.try(ctx, t, to) })
		}
		if !pause.For(ctx, max(roundGap, r.pace.PerHost(roundGapPerHost))) {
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

// tryFailed is how long a failed host is still probed: a host with a closed gossip port keeps
// failing and returning.
const tryFailed = time.Minute

// RingOf orders the hosts that gossip calls alive, or did a moment ago.
func RingOf(members []gossip.Member, now time.Time) reach.Ring {
	var hosts []reach.Host
	for _, m := range members {
		if m.Status == gossip.StatusAlive || m.Status == gossip.StatusFailed && now.Sub(m.Since) < tryFailed {
			hosts = append(hosts, reach.Host{Name: m.Name, Server: m.Tags[TagNATS] != "" && m.Tags[TagTried] != ""})
		}
	}
	return reach.NewRing(hosts)
}

func (r *PortProber) try(ctx context.Context, t reach.Try, to gossip.Member) {
	var err error
	switch t.Port {
	case reach.Gossip, reach.GossipUDP:
		err = r.pool.Answers(t.Host, t.Port == reach.GossipUDP, TryTimeout)
	default:
		err = r.connect(ctx, portAddr(to, t.Port))
		if t.Port == reach.Mesh && ctx.Err() == nil {
			r.links.silent.note(portAddr(to, t.Port), err == nil, time.Now())
		}
	}
	if ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	news, missed := r.book.Note(t, err == nil, time.Now())
	r.mu.Unlock()
	if err != nil {
		notify.Send(r.wake) // it is due again soon
	}
	if err != nil && t.Port == reach.Mesh {
		r.missed(t.Host)
	}
	if !news {
		return
	}
	if missed {
		r.log.Warn("another host cannot be reached", "host", t.Host, "port", PortNumber(to, t.Port), "kind", t.Port, "error", err)
	}
	notify.Send(r.changed)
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

// Recheck probes the reachable ports again soon. Call it after a failure to reach another host.
func (r *PortProber) Recheck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.doubted) >= RecheckGap {
		r.doubted = now
		r.book.Doubt(now)
		notify.Send(r.wake)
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
