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

	// maxTrackedActions limits how many different actions this host tracks. MaxPendingHosts limits how many hosts it tracks
	// per action; callers only need to know whether there are few or many.
	maxTrackedActions = 1024
	MaxPendingHosts   = 16
	// minRelayInterval keeps announcements from circulating for ever. An announcement is relayed only if it is at least this much
	// newer than the stored one. The margin is needed because rounding can make a duplicate look slightly newer.
	minRelayInterval = 2 * time.Second
)

// pendingActions holds the actions that other hosts have announced. No other lock is taken while its lock is held.
type pendingActions struct {
	mu        sync.Mutex
	announced map[uint64]map[uint64]time.Time // time of the last announcement, by hash of the action's name and of the host
	queue     *broadcastQueue
}

// pendingAction is the hash of an action's name and the time of its announcement, by this host's clock.
type pendingAction struct {
	nameHash    uint64
	announcedAt time.Time
}

// AnnouncePendingActions announces this host's pending actions by name. Call it about every ten seconds
// while they are pending.
func (p *Pool) AnnouncePendingActions(actionNames []string) {
	now := time.Now()
	for chunk := range slices.Chunk(actionNames[:min(len(actionNames), MaxPending)], maxPerMessage) {
		list := make([]pendingAction, 0, len(chunk))
		for _, n := range chunk {
			list = append(list, pendingAction{hostHash(n), now})
		}
		p.table.pending.queue.QueueBroadcast(&pendingBroadcast{p.table.self, list})
	}
}

// CountHostsWaitingToAct returns how many other hosts announced the same pending action within the last
// minute, at most MaxPendingHosts.
func (p *Pool) CountHostsWaitingToAct(actionName string) int {
	all, _ := p.PositionInActionQueue(actionName, PendingFor)
	return all
}

// PositionInActionQueue counts the other hosts that are waiting to take the same action. It also returns how many of them are ahead of this
// host. All hosts use the same order, so they can take turns. It ignores announcements older than maxAge, which should not
// exceed PendingFor. The counts stop at MaxPendingHosts.
func (p *Pool) PositionInActionQueue(actionName string, maxAge time.Duration) (hostsWaiting, hostsAhead int) {
	hosts := p.table.pending.hostsThatAnnouncedAction(hostHash(actionName), time.Now().Add(-maxAge))
	if len(hosts) == 0 {
		return 0, 0
	}
	for _, m := range p.Members() {
		if host := hostHash(m.Name); m.Status != StatusLeft && m.Name != p.cfg.Name && slices.Contains(hosts, host) {
			hostsWaiting++
			if host < p.table.self {
				hostsAhead++
			}
		}
	}
	return hostsWaiting, hostsAhead
}

// hostsThatAnnouncedAction returns the hashes of the hosts that have announced the action after the cutoff time.
func (pending *pendingActions) hostsThatAnnouncedAction(actionHash uint64, cutoff time.Time) (hosts []uint64) {
	pending.mu.Lock()
	defer pending.mu.Unlock()
	for host, at := range pending.announced[actionHash] {
		if at.After(cutoff) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// handleMessage decodes and records an announcement of pending actions, and relays it if it is new.
func (pending *pendingActions) handleMessage(b []byte, self uint64, now time.Time) error {
	host, list, err := decodeActionAnnouncement(b, now)
	if err != nil || host == self {
		return err
	}
	if pending.recordAnnouncement(host, list, now) {
		pending.queue.QueueBroadcast(&pendingBroadcast{host, list})
	}
	return nil
}

// recordAnnouncement records pending actions and reports whether one of them is new.
func (pending *pendingActions) recordAnnouncement(hostID uint64, actions []pendingAction, now time.Time) (anyNew bool) {
	pending.mu.Lock()
	defer pending.mu.Unlock()
	for _, x := range actions {
		if now.Sub(x.announcedAt) >= PendingFor || !pending.dropOlderAnnouncements(hostID, x) {
			continue
		}

		hosts := pending.announced[x.nameHash]
		at, known := hosts[hostID]
		if known && x.announcedAt.Sub(at) < minRelayInterval {
			continue
		}
		if hosts == nil {
			if pending.dropExpired(now); len(pending.announced) >= maxTrackedActions {
				continue
			}
			hosts = map[uint64]time.Time{}
			pending.announced[x.nameHash] = hosts
		}

		if !known && len(hosts) >= MaxPendingHosts && !freeSlotForNewHost(hosts, hostID, now) {
			continue
		}
		hosts[hostID], anyNew = x.announcedAt, true
	}
	return anyNew
}

// freeSlotForNewHost frees a slot in a full map for a new host, and reports whether it succeeded. It evicts an expired entry if
// there is one. Otherwise the hosts with the lowest hashes win. That rule does not depend on the order of messages, so all
// members keep the same entries.
func freeSlotForNewHost(lastSeenByHost map[uint64]time.Time, newHost uint64, now time.Time) bool {
	highest := newHost
	for h, at := range lastSeenByHost {
		if now.Sub(at) >= PendingFor {
			delete(lastSeenByHost, h)
			return true
		}
		highest = max(highest, h)
	}
	delete(lastSeenByHost, highest)
	return highest != newHost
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

// decodeActionAnnouncement decodes an announcement of pending actions. The input is untrusted, so every length is checked.
func decodeActionAnnouncement(b []byte, now time.Time) (host uint64, list []pendingAction, err error) {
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

func (p *pendingBroadcast) Message() []byte {
	now := time.Now()
	b := binary.BigEndian.AppendUint64([]byte{pendingMsg, pendingVersion}, p.host)
	for _, x := range p.list {
		b = binary.BigEndian.AppendUint64(b, x.nameHash)
		age := min(max(now.Sub(x.announcedAt)/ageUnit, 0), math.MaxUint16)
		b = binary.BigEndian.AppendUint16(b, uint16(age))
	}
	return b
}

func (p *pendingBroadcast) Finished() {}

// Name returns the key of the broadcast in the queue: the host and the first action in the message. A newer announcement
// with the same key replaces the queued one.
func (p *pendingBroadcast) Name() string {
	return strconv.FormatUint(p.host, 36) + "/" + strconv.FormatUint(p.deduplicationHash(), 36)
}

func (p *pendingBroadcast) deduplicationHash() uint64 {
	if len(p.list) == 0 {
		return 0
	}
	return p.list[0].nameHash &^ (phaseCount - 1)
}

func (p *pendingBroadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*pendingBroadcast)
	return ok && o.host == p.host && o.deduplicationHash() == p.deduplicationHash()
}

var _ memberlist.NamedBroadcast = (*pendingBroadcast)(nil)
