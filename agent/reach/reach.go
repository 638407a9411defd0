// Package reach decides which host tries which port of which other host and when, and what
// follows from the answers. A host that gossips may still be unreachable: a firewall may close
// any port, in either direction.
//
// Each host tries a constant number of others, so the cost does not grow with the mesh. Besides, it
// probes each Path on which its own traffic has failed, and the leader has witnesses try the same.
package reach

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"
)

// Port is one of the ports by which hosts reach each other.
type Port string

// The ports. Gossip has one for TCP and UDP, which firewalls treat apart.
const (
	Mesh      Port = "mesh"
	Gossip    Port = "gossip"
	GossipUDP Port = "gossip-udp"
	NATS      Port = "nats"         // of hosts that serve the events
	Cluster   Port = "nats-cluster" // between those hosts
)

// ports lists all, in the order of their importance.
var ports = []Port{Mesh, Gossip, GossipUDP, NATS, Cluster}

// Host is a host that gossip calls alive.
type Host struct {
	Name   string
	Server bool // it serves NATS
}

// Try is one port of another host that a host tries.
type Try struct {
	Host string `json:"host"`
	Port Port   `json:"port"`
}

const (
	neighbours = 3 // hosts that each host tries
	servers    = 4 // servers that each server tries: all others
)

// Ring assigns the probes. Each host tries its successors in an order that all hosts share, and
// each server also tries the next servers.
type Ring struct{ hosts, servers circle }

type circle struct {
	list []Host
	at   map[string]int // places in it, by name
}

func newCircle(list []Host) circle {
	c := circle{list, make(map[string]int, len(list))}
	for i, h := range list {
		c.at[h.Name] = i
	}
	return c
}

// beside returns the up to n hosts that follow name, or with step -1 those before it.
func (c circle) beside(name string, n, step int) []Host {
	at, ok := c.at[name]
	if !ok {
		return nil
	}
	size := len(c.list)
	out := make([]Host, 0, n)
	for i := 1; i <= n && i < size; i++ {
		out = append(out, c.list[((at+i*step)%size+size)%size])
	}
	return out
}

// NewRing puts the hosts in that order.
func NewRing(hosts []Host) Ring {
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
	all, some := make([]Host, len(hosts)), []Host(nil)
	for i, h := range order {
		if all[i] = h.Host; h.Server {
			some = append(some, h.Host)
		}
	}
	return Ring{newCircle(all), newCircle(some)}
}

// Tries lists the ports that a host tries.
func (r Ring) Tries(name string) []Try {
	var out []Try
	add := func(host string, ports ...Port) {
		for _, p := range ports {
			if t := (Try{host, p}); !slices.Contains(out, t) {
				out = append(out, t)
			}
		}
	}
	for _, h := range r.hosts.beside(name, neighbours, 1) {
		add(h.Name, Mesh, Gossip, GossipUDP)
		if h.Server {
			add(h.Name, NATS)
		}
	}
	for _, h := range r.servers.beside(name, servers, 1) {
		add(h.Name, Mesh, Cluster)
	}
	return out
}

// Triers lists the hosts that try a port.
func (r Ring) Triers(t Try) []string {
	var out []string
	for _, h := range append(r.hosts.beside(t.Host, neighbours, -1), r.servers.beside(t.Host, servers, -1)...) {
		if !slices.Contains(out, h.Name) && slices.Contains(r.Tries(h.Name), t) {
			out = append(out, h.Name)
		}
	}
	return out
}

const (
	every    = 20 * time.Second // between two tries that succeed
	again    = 2 * time.Second  // after the first that fails; the pause then doubles
	againMax = 10 * time.Second
	slack    = 500 * time.Millisecond // tries that are due within this time are batched
	// missLimit is how many consecutive tries must fail before a port counts as closed: a host may
	// be restarting. UDP needs more, since packets get lost.
	missLimit    = 2
	missLimitUDP = 3
)

// Book records the tries of one host. The zero value is ready.
type Book struct {
	tries map[Try]record
	round time.Time // see nextRound
}

// nextRound returns when the ports that answer are tried again. All share one wake-up.
func (b *Book) nextRound(now time.Time) time.Time {
	if !now.Add(slack).Before(b.round) {
		b.round = now.Add(every)
	}
	return b.round
}

type record struct {
	known  bool // it has answered, or failed often enough
	failed int  // tries that failed since the last success
	next   time.Time
}

func (r record) missed(p Port) bool {
	if p == GossipUDP {
		return r.failed >= missLimitUDP
	}
	return r.failed >= missLimit
}

// Due returns which of the tries are due, and forgets those that are not in the list.
// Until its answer is noted a try is under way, and not due again.
func (b *Book) Due(list []Try, now time.Time) []Try {
	kept := make(map[Try]record, len(list))
	var due []Try
	for _, t := range list {
		r := b.tries[t]
		if !now.Add(slack).Before(r.next) {
			due = append(due, t)
			r.next = now.Add(every)
		}
		kept[t] = r
	}
	b.tries = kept
	return due
}

// Next returns when the next try is due.
func (b *Book) Next(now time.Time) time.Time {
	at := now.Add(every)
	for _, r := range b.tries {
		if r.next.Before(at) {
			at = r.next
		}
	}
	return at
}

// Note records an answer. It reports whether that changes the result, and whether the port now
// counts as one that does not answer.
func (b *Book) Note(t Try, ok bool, now time.Time) (news, missed bool) {
	before, kept := b.tries[t]
	if !kept {
		return false, false
	}
	r := record{known: true, next: b.nextRound(now)}
	if !ok {
		r.failed = before.failed + 1
		r.known = before.known || r.missed(t.Port)
		r.next = now.Add(min(again<<min(before.failed, 8), againMax))
	}
	b.tries[t] = r
	return r.missed(t.Port) != before.missed(t.Port) || r.known != before.known, r.missed(t.Port)
}

// Doubt makes all successful tries due at once, after a failure elsewhere.
func (b *Book) Doubt(now time.Time) {
	for t, r := range b.tries {
		if r.failed == 0 && r.next.After(now) {
			r.next = now
			b.tries[t] = r
		}
	}
}

// Result holds the findings of one host. A port in neither list has answered.
type Result struct {
	Missed  []Try `json:"missed,omitempty"`  // does not answer
	Untried []Try `json:"untried,omitempty"` // not known yet
	Deaf    bool  `json:"deaf,omitempty"`    // no gossip arrives by UDP
}

// Result returns the findings, in a fixed order.
func (b *Book) Result() Result {
	var res Result
	for t, r := range b.tries {
		switch {
		case !r.known:
			res.Untried = append(res.Untried, t)
		case r.missed(t.Port):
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
