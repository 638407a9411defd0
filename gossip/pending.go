package gossip

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Pending actions are the names of the actions that hosts want to take now. A host that
// sees the same action pending on others can take turns with
// them. They are small, expire after a minute, and are sent only while there are any.
// Like all gossip they are only evidence: a forged one can hold a host back or give it
// an early turn, but cannot make its rule fire.

// The wire form of one host's pending actions: kind 1, version 1, host 8, then for each
// action the hash of its name 8 and its age 2, in units of 100 ms, rounded down.
const (
	pendingMsg     = 0xF4
	pendingVersion = 1
	pendingHeader  = 2 + 8
	pendingSize    = 8 + 2

	// MaxPending bounds the pending actions of one host. Only the first ones are announced.
	MaxPending = 512
	// maxPerMessage bounds the actions in one message, so that it fits into a packet.
	maxPerMessage = 32
	// PendingFor is how long a pending action is remembered.
	PendingFor = time.Minute

	// maxPendingNames bounds the names that are remembered, and MaxPendingHosts the hosts for each name.
	// Callers only need to know whether there are few or many.
	maxPendingNames = 1024
	MaxPendingHosts = 16
	// relayAfter is how much newer than the known one an announcement must be to be relayed. A
	// smaller difference comes from rounding, when the same announcement returns.
	relayAfter = 2 * time.Second
)

// pendingActions holds the actions that other hosts have announced. Its lock is a leaf.
type pendingActions struct {
	mu    sync.Mutex
	heard map[uint64]map[uint64]time.Time // by name and host: time of the last announcement
	queue *castQueue
}

// pendingAction is one name and when it was announced, on this host's clock.
type pendingAction struct {
	name uint64
	at   time.Time
}

// AnnouncePending announces this host's pending actions by name. Call it about every ten seconds
// while they are pending.
func (p *Pool) AnnouncePending(names []string) {
	now := time.Now()
	for some := range slices.Chunk(names[:min(len(names), MaxPending)], maxPerMessage) {
		list := make([]pendingAction, 0, len(some))
		for _, n := range some {
			list = append(list, pendingAction{hostHash(n), now})
		}
		p.table.pending.queue.QueueBroadcast(&pendingCast{p.table.self, list})
	}
}

// PendingHosts returns how many other hosts announced the same pending action within the last
// minute, at most MaxPendingHosts.
func (p *Pool) PendingHosts(name string) int {
	all, _ := p.Queue(name, PendingFor)
	return all
}

// Queue returns how many other hosts announced the same pending action within the given
// time, and how many of them come before this host. The order is the same on all hosts, so
// they can act one after another. PendingFor bounds the time and MaxPendingHosts the count.
func (p *Pool) Queue(name string, within time.Duration) (all, before int) {
	hosts := p.table.pending.of(hostHash(name), time.Now().Add(-within))
	if len(hosts) == 0 {
		return 0, 0
	}
	for _, m := range p.Members() {
		if host := hostHash(m.Name); m.Status != StatusLeft && m.Name != p.cfg.Name && slices.Contains(hosts, host) {
			all++
			if host < p.table.self {
				before++
			}
		}
	}
	return all, before
}

// of lists the hosts that have announced a name since then.
func (w *pendingActions) of(name uint64, since time.Time) (hosts []uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for host, at := range w.heard[name] {
		if at.After(since) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// hear records an announcement, direct or relayed, and passes it on if it is new.
func (w *pendingActions) hear(b []byte, self uint64, now time.Time) error {
	host, list, err := decodePending(b, now)
	if err != nil || host == self {
		return err
	}
	if w.note(host, list, now) {
		w.queue.QueueBroadcast(&pendingCast{host, list})
	}
	return nil
}

// note records pending actions and reports whether one of them is new.
func (w *pendingActions) note(host uint64, list []pendingAction, now time.Time) (news bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range list {
		if now.Sub(x.at) >= PendingFor || !w.supersede(host, x) {
			continue
		}
		hosts := w.heard[x.name]
		at, known := hosts[host]
		if known && x.at.Sub(at) < relayAfter {
			continue
		}
		if hosts == nil {
			if w.forget(now); len(w.heard) >= maxPendingNames {
				continue
			}
			hosts = map[uint64]time.Time{}
			w.heard[x.name] = hosts
		}
		if !known && len(hosts) >= MaxPendingHosts && !makeRoom(hosts, host, now) {
			continue
		}
		hosts[host], news = x.at, true
	}
	return news
}

// makeRoom drops an expired host, or else the last in the common order, so that all hosts
// remember the same first ones. It reports whether there is room for host.
func makeRoom(hosts map[uint64]time.Time, host uint64, now time.Time) bool {
	last := host
	for h, at := range hosts {
		if now.Sub(at) >= PendingFor {
			delete(hosts, h)
			return true
		}
		last = max(last, h)
	}
	delete(hosts, last)
	return last != host
}

// forget drops expired announcements. It is called with mu held.
func (w *pendingActions) forget(now time.Time) {
	for name, hosts := range w.heard {
		for host, at := range hosts {
			if now.Sub(at) >= PendingFor {
				delete(hosts, host)
			}
		}
		if len(hosts) == 0 {
			delete(w.heard, name)
		}
	}
}

// decodePending decodes untrusted input. It trusts no length.
func decodePending(b []byte, now time.Time) (host uint64, list []pendingAction, err error) {
	if len(b) < pendingHeader-1 || b[0] != pendingVersion {
		return 0, nil, fmt.Errorf("decode pending actions: %d bytes of another version", len(b))
	}
	host, b = binary.BigEndian.Uint64(b[1:]), b[pendingHeader-1:]
	if len(b)%pendingSize != 0 || len(b) > maxPerMessage*pendingSize {
		return 0, nil, fmt.Errorf("decode pending actions: %d bytes are not a valid list", len(b))
	}
	for ; len(b) > 0; b = b[pendingSize:] {
		age := time.Duration(binary.BigEndian.Uint16(b[8:])) * ageUnit
		list = append(list, pendingAction{binary.BigEndian.Uint64(b), now.Add(-age)})
	}
	return host, list, nil
}

// pendingCast is a broadcast of one host's pending actions. Their ages are written anew each
// time they are sent; the length never changes, which the queue relies on.
type pendingCast struct {
	host uint64
	list []pendingAction
}

func (c *pendingCast) Message() []byte {
	now := time.Now()
	b := binary.BigEndian.AppendUint64([]byte{pendingMsg, pendingVersion}, c.host)
	for _, x := range c.list {
		b = binary.BigEndian.AppendUint64(b, x.name)
		age := min(max(now.Sub(x.at)/ageUnit, 0), math.MaxUint16)
		b = binary.BigEndian.AppendUint16(b, uint16(age))
	}
	return b
}

func (c *pendingCast) Finished() {}

// Name lets a newer announcement replace the same older one in the queue, or that of an earlier
// phase, but not the host's other messages.
func (c *pendingCast) Name() string {
	return strconv.FormatUint(c.host, 36) + "/" + strconv.FormatUint(c.first(), 36)
}

func (c *pendingCast) first() uint64 {
	if len(c.list) == 0 {
		return 0
	}
	return c.list[0].name &^ (phaseCount - 1)
}

func (c *pendingCast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*pendingCast)
	return ok && o.host == c.host && o.first() == c.first()
}

var _ memberlist.NamedBroadcast = (*pendingCast)(nil)
