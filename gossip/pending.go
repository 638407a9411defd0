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

// Pending actions are the names of the actions that hosts want to take now. A host that sees the same action pending on
// other hosts can take turns with them. Announcements are small, expire after a minute, and are sent only while an
// action is pending. Like all gossip they can be forged: a forged one can delay a host or give it an early turn, but
// cannot make its rule fire.

// The wire format of one host's pending actions, with sizes in bytes: type (1), version (1), host hash (8), and then
// for each action the hash of its name (8) and its age (2), in units of 100 ms, rounded down.
const (
	pendingMsg     = 0xF4
	pendingVersion = 1
	pendingHeader  = 2 + 8
	pendingSize    = 8 + 2

	// MaxPending is the maximum number of pending actions that a host gossips to other hosts. Any further ones are omitted.
	MaxPending = 512
	// maxPerMessage bounds the actions in one message, so that it fits into a packet.
	maxPerMessage = 32
	// PendingFor is how long a pending action is remembered.
	PendingFor = time.Minute

	// maxPendingNames limits how many different actions this host tracks. MaxPendingHosts limits how many hosts it tracks
	// per action; callers only need to know whether there are few or many.
	maxPendingNames = 1024
	MaxPendingHosts = 16
	// relayAfter keeps announcements from circulating for ever. An announcement is relayed only if it is at least this much
	// newer than the stored one. The margin is needed because rounding can make a duplicate look slightly newer.
	relayAfter = 2 * time.Second
)

// pendingActions holds the actions that other hosts have announced. No other lock is taken while its lock is held.
type pendingActions struct {
	mu        sync.Mutex
	announced map[uint64]map[uint64]time.Time // time of the last announcement, by hash of the action's name and of the host
	queue     *broadcastQueue
}

// pendingAction is the hash of an action's name and the time of its announcement, by this host's clock.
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
		p.table.pending.queue.QueueBroadcast(&pendingBroadcast{p.table.self, list})
	}
}

// PendingHosts returns how many other hosts announced the same pending action within the last
// minute, at most MaxPendingHosts.
func (p *Pool) PendingHosts(name string) int {
	all, _ := p.Queue(name, PendingFor)
	return all
}

// Queue counts the other hosts that are waiting to take the same action. It also returns how many of them are ahead of this
// host. All hosts use the same order, so they can take turns. It ignores announcements older than maxAge, which should not
// exceed PendingFor. The counts stop at MaxPendingHosts.
func (p *Pool) Queue(name string, within time.Duration) (all, before int) {
	hosts := p.table.pending.hostsAnnouncing(hostHash(name), time.Now().Add(-within))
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

// hostsAnnouncing returns the hashes of the hosts that have announced the action after the cutoff time.
func (pending *pendingActions) hostsAnnouncing(name uint64, since time.Time) (hosts []uint64) {
	pending.mu.Lock()
	defer pending.mu.Unlock()
	for host, at := range pending.announced[name] {
		if at.After(since) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// handleMessage decodes and records an announcement of pending actions, and relays it if it is new.
func (pending *pendingActions) handleMessage(b []byte, self uint64, now time.Time) error {
	host, list, err := decodePending(b, now)
	if err != nil || host == self {
		return err
	}
	if pending.record(host, list, now) {
		pending.queue.QueueBroadcast(&pendingBroadcast{host, list})
	}
	return nil
}

// record records pending actions and reports whether one of them is new.
func (pending *pendingActions) record(host uint64, list []pendingAction, now time.Time) (anyNew bool) {
	pending.mu.Lock()
	defer pending.mu.Unlock()
	for _, x := range list {
		if now.Sub(x.at) >= PendingFor || !pending.dropEarlierPhases(host, x) {
			continue
		}

		hosts := pending.announced[x.name]
		at, known := hosts[host]
		if known && x.at.Sub(at) < relayAfter {
			continue
		}
		if hosts == nil {
			if pending.dropExpired(now); len(pending.announced) >= maxPendingNames {
				continue
			}
			hosts = map[uint64]time.Time{}
			pending.announced[x.name] = hosts
		}

		if !known && len(hosts) >= MaxPendingHosts && !evictForHost(hosts, host, now) {
			continue
		}
		hosts[host], anyNew = x.at, true
	}
	return anyNew
}

// evictForHost frees a slot in a full map for a new host, and reports whether it succeeded. It evicts an expired entry if
// there is one. Otherwise the hosts with the lowest hashes win. That rule does not depend on the order of messages, so all
// members keep the same entries.
func evictForHost(hosts map[uint64]time.Time, host uint64, now time.Time) bool {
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

// dropExpired drops expired announcements. It is called with mu held.
func (pending *pendingActions) dropExpired(now time.Time) {
	for name, hosts := range pending.announced {
		for host, at := range hosts {
			if now.Sub(at) >= PendingFor {
				delete(hosts, host)
			}
		}
		if len(hosts) == 0 {
			delete(pending.announced, name)
		}
	}
}

// decodePending decodes an announcement of pending actions. The input is untrusted, so every length is checked.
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

// pendingBroadcast is a broadcast of one host's pending actions. Their ages are encoded again for each send. The length
// of the message never changes, which the queue relies on.
type pendingBroadcast struct {
	host uint64
	list []pendingAction
}

func (c *pendingBroadcast) Message() []byte {
	now := time.Now()
	b := binary.BigEndian.AppendUint64([]byte{pendingMsg, pendingVersion}, c.host)
	for _, x := range c.list {
		b = binary.BigEndian.AppendUint64(b, x.name)
		age := min(max(now.Sub(x.at)/ageUnit, 0), math.MaxUint16)
		b = binary.BigEndian.AppendUint16(b, uint16(age))
	}
	return b
}

func (c *pendingBroadcast) Finished() {}

// Name returns the key of the broadcast in the queue: the host and the first action in the message. A newer announcement
// with the same key replaces the queued one.
func (c *pendingBroadcast) Name() string {
	return strconv.FormatUint(c.host, 36) + "/" + strconv.FormatUint(c.firstActionHash(), 36)
}

func (c *pendingBroadcast) firstActionHash() uint64 {
	if len(c.list) == 0 {
		return 0
	}
	return c.list[0].name &^ (phaseCount - 1)
}

func (c *pendingBroadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*pendingBroadcast)
	return ok && o.host == c.host && o.firstActionHash() == c.firstActionHash()
}

var _ memberlist.NamedBroadcast = (*pendingBroadcast)(nil)
