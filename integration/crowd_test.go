package integration

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func lightName(i int) string { return "light-" + strconv.Itoa(i) }

// crowd is thousands of light hosts in one process, the load with which real agents are measured.
// Each enrols, gossips, reports and waits for its assignments and the names table as an agent does.
// Its copies are ready as soon as they are assigned.
type crowd struct {
	gossip crowdGossip
	token  trust.Token
	real   []string // the addresses of the real agents h1, h2 and so on
	pace   mesh.AdaptiveTiming
	asked  *wire.Client // of the last real agent, which has no vote and is not measured
	lights []*memberlist.Memberlist
	leader atomic.Pointer[string] // its mesh address
	lost   chan struct{}          // cap 1: a request to the leader has failed
}

// runCrowd takes its own address, the number of hosts, a token and the real agents' addresses.
func runCrowd() {
	ctx := context.Background()
	c := &crowd{real: os.Args[4:], lost: make(chan struct{}, 1)}
	c.gossip.addr, c.gossip.hosts, c.gossip.created = os.Args[1], must(strconv.Atoi(os.Args[2])), time.Now()
	c.token, c.pace = must(trust.ParseToken(os.Args[3])), mesh.AdaptiveTiming{Hosts: func() int { return c.gossip.hosts }, Slowdown: func() int { return 1 }}
	c.leader.Store(new(net.JoinHostPort(c.real[0], "7947")))
	go func() { // the mesh port of all light hosts, for the probes of ports
		for l := must(net.Listen("tcp", net.JoinHostPort(c.gossip.addr, strconv.Itoa(crowdFirstPort-1)))); ; {
			must(l.Accept()).Close()
		}
	}()
	c.lights = make([]*memberlist.Memberlist, c.gossip.hosts)
	for first := 0; first < c.gossip.hosts; first += crowdGroup {
		c.joinGroup(ctx, first)
	}
	for i, addr := range c.real {
		go c.gossip.attend(ctx, fmt.Sprintf("h%d", i+1), addr)
	}
	c.refute(ctx)
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

// joinGroup enrols a group of light hosts at once, and introduces it to the hub.
func (c *crowd) joinGroup(ctx context.Context, first int) {
	members := c.lights[first:min(first+crowdGroup, c.gossip.hosts)]
	var joins sync.WaitGroup
	for k := range members {
		joins.Go(func() {
			id := c.enrol(ctx, first+k)
			if members[k] = must(c.gossip.member(first+k, id)); first+k == 0 {
				c.gossip.hub = members[k]
				c.asked = wire.New("https://"+net.JoinHostPort(c.real[len(c.real)-1], "7947"), id.HTTPTransport(), "agent")
				go c.followLeader(ctx)
			}
			h := &lightHost{crowd: c, id: id, transport: id.HTTPTransport(), changed: make(chan struct{}, 1), copies: map[string]lightCopy{}}
			go h.run(ctx)
		})
	}
	joins.Wait()
	for _, m := range members[1:] {
		must(m.Join([]string{members[0].LocalNode().Address()}))
	}
	must(c.gossip.hub.Join([]string{members[0].LocalNode().Address()}))
	if first/crowdGroup%10 == 9 {
		c.exchange(c.gossip.hub)
	}
}

func (c *crowd) enrol(ctx context.Context, i int) *trust.Identity {
	csr, key, err := trust.NewCSR(lightName(i))
	req := trust.JoinRequest{TokenID: c.token.ID, Secret: c.token.Secret, Host: lightName(i), HostID: must(mesh.CSRID(must(csr, err))), CSR: csr}
	for {
		r, err := trust.JoinVia(ctx, mesh.TCP{}.Dial, net.JoinHostPort(c.real[i%len(c.real)], "7947"), c.token, req)
		if err == nil {
			return must(trust.NewIdentity(trust.Credentials{
				MeshID: r.MeshID, MeshName: r.MeshName, Host: req.Host, HostID: req.HostID, Role: r.Role,
				CertPEM: r.Cert, KeyPEM: key, CAPEM: r.CA, GossipKey: r.GossipKey,
			}))
		}
		log.Print(err)
		<-time.After(time.Second)
	}
}

// refute brings back light hosts that gossip calls failed. The crowd answers probes late when it
// shares the cores with a busy leader, and a light host hears no gossip about itself.
func (c *crowd) refute(ctx context.Context) {
	for range time.Tick(5 * time.Second) {
		var hosts []api.Host
		_ = c.asked.Get(ctx, "/v1/local/hosts", nil, &hosts) // else the next time
		for _, h := range hosts {
			if i, err := strconv.Atoi(strings.TrimPrefix(h.Name, "light-")); err == nil && h.Status == "failed" {
				c.exchange(c.lights[i]) // it learns of its failure
				c.exchange(c.lights[i])
			}
		}
	}
}

// exchange has a light host exchange its state with each real agent.
func (c *crowd) exchange(m *memberlist.Memberlist) {
	for _, addr := range c.real {
		_, _ = m.Join([]string{net.JoinHostPort(addr, "7946")}) // the agent may have been killed
	}
}

func (c *crowd) followLeader(ctx context.Context) {
	for range c.lost {
		var about api.Mesh
		if c.asked.Get(ctx, "/v1/mesh", nil, &about) == nil && about.Leader != "" {
			c.leader.Store(new(net.JoinHostPort(c.real[must(strconv.Atoi(strings.TrimPrefix(about.Leader, "h")))-1], "7947")))
		}
		<-time.After(time.Second)
	}
}

type lightHost struct {
	crowd     *crowd
	id        *trust.Identity
	transport *http.Transport
	changed   chan struct{}

	mu     sync.Mutex
	mark   state.HostAssignments
	copies map[string]lightCopy
}

type lightCopy struct {
	state.Placement
	since time.Time
}

// run works with one leader after the other.
func (h *lightHost) run(ctx context.Context) {
	var at names.Cursor
	for seq := uint64(0); ; {
		addr := *h.crowd.leader.Load()
		if conn, err := h.transport.NewClientConn(ctx, "https", addr); err == nil {
			leader := wire.New("https://"+addr, conn, addr)
			term, cancel := context.WithCancel(ctx)
			var reads sync.WaitGroup
			reads.Go(func() { h.watchAssignments(term, leader); cancel() })
			reads.Go(func() { h.watchNames(term, leader, &at); cancel() })
			h.report(term, leader, &seq)
			cancel()
			reads.Wait()
			conn.Close()
		}
		wakeup.Send(h.crowd.lost)
		<-time.After(h.crowd.pace.RetryDelay(0) + rand.N(h.crowd.pace.ScaleByHostCount(2*time.Millisecond)))
	}
}

func (h *lightHost) wait() string {
	return strconv.Itoa(int((15 * h.crowd.pace.Heartbeat()).Seconds()))
}

func (h *lightHost) watchNames(ctx context.Context, leader *wire.Client, at *names.Cursor) {
	for {
		q := url.Values{"journal": {at.Journal}, "version": {strconv.FormatUint(at.Version, 10)}, "patch": {"true"}, "wait": {h.wait()}}
		if leader.Get(ctx, "/v1/names", q, at) != nil {
			return
		}
	}
}

func (h *lightHost) watchAssignments(ctx context.Context, leader *wire.Client) {
	for number := func(n uint64) []string { return []string{strconv.FormatUint(n, 10)} }; ; {
		q := url.Values{"host": {h.id.Peer().Host}, "era": number(h.mark.Era), "index": number(h.mark.Index), "term": number(h.mark.Term), "wait": {h.wait()}}
		var next *state.HostAssignments
		if leader.Get(ctx, "/v1/slice", q, &next) != nil {
			return
		}
		if next != nil {
			h.assign(*next)
		}
	}
}

func (h *lightHost) assign(next state.HostAssignments) {
	h.mu.Lock()
	defer h.mu.Unlock()
	copies := map[string]lightCopy{}
	for _, a := range next.Assignments {
		id := a.Placement.Key().String()
		if copies[id] = h.copies[id]; copies[id].Generation != a.Placement.Generation {
			copies[id] = lightCopy{a.Placement, time.Now()}
		}
	}
	h.mark, h.copies = next, copies
	wakeup.Send(h.changed)
}

func (h *lightHost) survey(seq uint64) peerapi.Report {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := peerapi.Report{
		Host: h.id.Peer().Host, Seq: seq, Boot: "boot",
		HostFacts: state.HostFacts{SliceIndex: h.mark.Index, Labels: map[string]string{"light": "yes"}, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 29999, CanUser: true, Kernel: "kernel"},
		Addr:      h.crowd.gossip.addr, Voter: "never", Volumes: true, Clock: time.Now().UnixMilli(), EveryMS: 2000, Vitals: api.Vitals{CPU: rand.Float64()}, Services: &peerapi.ServicesReport{Mode: api.ServicesKernel},
	}
	for id, c := range h.copies {
		age := time.Since(c.since) + time.Millisecond
		r.Copies = append(r.Copies, peerapi.NewCopyReport(id, state.CopyObs{
			CopyFacts: state.CopyFacts{Version: c.Version, Generation: c.Generation, State: topology.CopyRunning, Ready: true, Pid: 1000},
			ReadyFor:  age, BestReady: age, Age: age, Since: c.since,
		}))
		if len(c.Ports) > 0 {
			r.Services.Ready = append(r.Services.Ready, names.Ready{Copy: c.Key(), Listening: names.Listening{Ports: c.Ports}})
		}
	}
	return r
}

func (h *lightHost) report(ctx context.Context, leader *wire.Client, seq *uint64) {
	var base peerapi.Report
	for made := time.Now(); ; {
		*seq++
		var ack peerapi.ReportAck
		next, now := h.survey(*seq), time.Now()
		path, body := "/v1/report", any(next)
		if base.Seq > 0 {
			changes := next.ChangesSince(base, now.Sub(made))
			path, body, next = "/v1/report/changes", changes, base.With(changes)
		}
		if leader.Post(ctx, path, nil, body, &ack) != nil || ack.Relayed {
			return
		}
		base, made = next, now
		select {
		case <-ctx.Done():
			return
		case <-h.changed:
			<-time.After(h.crowd.pace.ScaleByHostCount(100 * time.Microsecond))
		case <-time.After(time.Duration(ack.EveryMS) * time.Millisecond):
		}
	}
}
