// Package reach checks that the hosts of a mesh can connect to each other. It decides which host probes which port of which
// other host and when, and what follows from the answers. A host that gossips may still be unreachable: a firewall may block
// any port, in either direction.
//
// Each host probes a constant number of others, so the cost does not grow with the mesh. In addition it probes each Path on
// which its own traffic has failed, and the leader asks other hosts (witnesses) to probe the same.
package reach

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// Port is one of the ports by which hosts reach each other.
type Port string

// The ports between hosts. Gossip uses one number for both TCP and UDP, which firewalls treat separately.
const (
	Mesh      Port = "mesh"
	Gossip    Port = "gossip"
	GossipUDP Port = "gossip-udp"
	NATS      Port = "nats"         // client port of the hosts that run a NATS server
	Cluster   Port = "nats-cluster" // port by which the NATS servers connect to each other
)

// allPorts lists all ports, the most important first.
var allPorts = []Port{Mesh, Gossip, GossipUDP, NATS, Cluster}

// Host is a host that gossip considers alive.
type Host struct {
	Name   string
	Server bool // the host runs a NATS server
}

// Try is the target of a probe: one port of another host.
type Try struct {
	Host string `json:"host"`
	Port Port   `json:"port"`
}

const (
	probedNeighbours = 3 // number of hosts that each host probes
	probedServers    = 4 // each NATS server probes all the others; a mesh has at most five
)

// ProbeRing decides which host probes which. Each host probes its successors in an order that all hosts share, and each NATS
// server also probes the next servers.
type ProbeRing struct{ hosts, servers circularHostList }

type circularHostList struct {
	list        []Host
	indexByName map[string]int // index in list, by name
}

func newCircularHostList(list []Host) circularHostList {
	c := circularHostList{list, make(map[string]int, len(list))}
	for i, h := range list {
		c.indexByName[h.Name] = i
	}
	return c
}

// neighboursOf returns up to n hosts next to the named one, wrapping around the end of the list. The direction is 1 for its
// successors and -1 for its predecessors.
func (c circularHostList) neighboursOf(name string, n, direction int) []Host {
	index, ok := c.indexByName[name]
	if !ok {
		return nil
	}
	size := len(c.list)
	out := make([]Host, 0, n)
	for i := 1; i <= n && i < size; i++ {
		out = append(out, c.list[((index+i*direction)%size+size)%size])
	}
	return out
}

// NewProbeRing returns the ProbeRing of hosts, ordered by a hash of their names.
func NewProbeRing(hosts []Host) ProbeRing {
	sum := func(name string) uint64 {
		h := fnv.New64a()
		h.Write([]byte(name))
		return h.Sum64()
	}

	type placed struct {
		Host
		sum uint64
	}
	order := make([]placed, len(hosts))
	for i, h := range hosts {
		order[i] = placed{h, sum(h.Name)}
	}
	slices.SortFunc(order, func(a, b placed) int {
		if a.sum != b.sum {
			return cmp.Compare(a.sum, b.sum)
		}
		return cmp.Compare(a.Name, b.Name)
	})

	all, natsServers := make([]Host, len(hosts)), []Host(nil)
	for i, h := range order {
		if all[i] = h.Host; h.Server {
			natsServers = append(natsServers, h.Host)
		}
	}
	return ProbeRing{newCircularHostList(all), newCircularHostList(natsServers)}
}

// ProbeTargetsOf lists the ports that the named host has to probe.
func (r ProbeRing) ProbeTargetsOf(name string) []Try {
	var out []Try
	add := func(host string, ports ...Port) {
		for _, p := range ports {
			if t := (Try{host, p}); !slices.Contains(out, t) {
				out = append(out, t)
			}
		}
	}

	for _, h := range r.hosts.neighboursOf(name, probedNeighbours, 1) {
		add(h.Name, Mesh, Gossip, GossipUDP)
		if h.Server {
			add(h.Name, NATS)
		}
	}
	for _, h := range r.servers.neighboursOf(name, probedServers, 1) {
		add(h.Name, Mesh, Cluster)
	}
	return out
}

// HostsProbing lists the hosts that probe the port target.
func (r ProbeRing) HostsProbing(target Try) []string {
	var out []string
	for _, h := range append(r.hosts.neighboursOf(target.Host, probedNeighbours, -1), r.servers.neighboursOf(target.Host, probedServers, -1)...) {
		if !slices.Contains(out, h.Name) && slices.Contains(r.ProbeTargetsOf(h.Name), target) {
			out = append(out, h.Name)
		}
	}
	return out
}

const (
	probeInterval = 20 * time.Second // time until the next probe of a port that has answered
	firstRetry    = 2 * time.Second  // delay after the first failed probe; it doubles with each further failure
	maxRetry      = 10 * time.Second
	batchWindow   = 500 * time.Millisecond // probes that are due within this time are batched
	// missLimit is how many consecutive tries must fail before a port counts as closed: a host may
	// be restarting. UDP needs more, since packets get lost.
	missLimit    = 2
	missLimitUDP = 3
)

// PortProbeTracker records the outcomes of one host's port probes, and schedules the next ones. The zero value is ready.
type PortProbeTracker struct {
	records map[Try]probeRecord
	round   time.Time // when the ports that have answered are next probed, all at once
}

// nextProbeRoundTime returns when the open ports are next probed. They are all probed at the same time, so that an idle
// agent wakes up less often.
func (p *PortProbeTracker) nextProbeRoundTime(now time.Time) time.Time {
	if !now.Add(batchWindow).Before(p.round) {
		p.round = now.Add(probeInterval)
	}
	return p.round
}

type probeRecord struct {
	known  bool // the port has answered, or has failed often enough to count as closed
	failed int  // tries that failed since the last success
	next   time.Time
}

func (r probeRecord) isClosed(p Port) bool {
	if p == GossipUDP {
		return r.failed >= missLimitUDP
	}
	return r.failed >= missLimit
}

// DueTargets returns which of the given targets should be probed now, and forgets all targets that are not given. The caller must
// run those probes and pass each result to PortProbeTracker.RecordProbeResult.
func (p *PortProbeTracker) DueTargets(targets []Try, now time.Time) []Try {
	kept := make(map[Try]probeRecord, len(targets))
	var due []Try
	for _, t := range targets {
		r := p.records[t]
		if !now.Add(batchWindow).Before(r.next) {
			due = append(due, t)
			r.next = now.Add(probeInterval)
		}
		kept[t] = r
	}
	p.records = kept
	return due
}

// Next returns when the next probe is due.
func (p *PortProbeTracker) Next(now time.Time) time.Time {
	at := now.Add(probeInterval)
	for _, r := range p.records {
		if r.next.Before(at) {
			at = r.next
		}
	}
	return at
}

// RecordProbeResult records the outcome of a probe. It reports whether Result has changed, and whether the port now counts as closed.
func (p *PortProbeTracker) RecordProbeResult(target Try, ok bool, now time.Time) (changed, portClosed bool) {
	before, kept := p.records[target]
	if !kept {
		return false, false
	}
	r := probeRecord{known: true, next: p.nextProbeRoundTime(now)}
	if !ok {
		r.failed = before.failed + 1
		r.known = before.known || r.isClosed(target.Port)
		r.next = now.Add(doubling.Nth(before.failed, firstRetry, maxRetry))
	}
	p.records[target] = r
	return r.isClosed(target.Port) != before.isClosed(target.Port) || r.known != before.known, r.isClosed(target.Port)
}

// ReprobeOpenPorts schedules an immediate probe of every port that is believed to be open. Call it when other traffic has failed.
func (p *PortProbeTracker) ReprobeOpenPorts(now time.Time) {
	for t, r := range p.records {
		if r.failed == 0 && r.next.After(now) {
			r.next = now
			p.records[t] = r
		}
	}
}

// Result holds the outcome of one host's port probes. It lists only the exceptions: all other probed ports are open.
type Result struct {
	Missed  []Try `json:"missed,omitempty"`  // ports that do not answer
	Untried []Try `json:"untried,omitempty"` // ports whose state is not known yet
	Deaf    bool  `json:"deaf,omitempty"`    // this host receives no gossip by UDP
}

// Result returns the ports that were found closed and those whose state is still unknown, each sorted by host.
func (p *PortProbeTracker) Result() Result {
	var res Result
	for t, r := range p.records {
		switch {
		case !r.known:
			res.Untried = append(res.Untried, t)
		case r.isClosed(t.Port):
			res.Missed = append(res.Missed, t)
		}
	}
	for _, list := range [][]Try{res.Missed, res.Untried} {
		slices.SortFunc(list, func(a, b Try) int {
			return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Port, b.Port))
		})
	}
	return res
}
