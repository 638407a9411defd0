package gossip

import (
	"fmt"
	"hash/maphash"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

// ConflictError means that a host at another address uses this host's name.
type ConflictError struct {
	Name string
	Addr string // where the other host is
	// Refused is true if this host is the newcomer: it is kept out of the mesh and keeps retrying. Otherwise this host
	// already has the name, and is not affected.
	Refused bool
}

func (e *ConflictError) Error() string {
	if e.Refused {
		return fmt.Sprintf("join mesh: the name %q is taken by the host at %s; give this host another name, or wait until that one is gone",
			e.Name, e.Addr)
	}
	return fmt.Sprintf("keep name %q: the host at %s claims it too and is refused; give that host another name", e.Name, e.Addr)
}

// memberAdmissionCheck decides which hosts this host accepts as members. Serf calls it for each host that it hears of by gossip.
// Before a state exchange on joining is merged, serf calls it for all hosts in the exchange, and one refusal rejects
// the whole exchange.
//
// A name belongs to one address. If two other hosts claim a name, memberlist keeps the first; admission decides only
// conflicts over this host's own name. A joining host whose name is taken sees the conflict in its first state exchange,
// rejects the exchange, and so never enters the mesh. The host that already has the name refuses the joining host and keeps
// running.
//
// It is called under memberlist's node lock: it takes no lock of memberlist or
// serf and does not block.
type memberAdmissionCheck struct {
	name, mesh  string
	self        netip.AddrPort
	former      []netip.AddrPort // this host's earlier addresses; until formerUntil they cause no name conflict
	formerUntil time.Time
	onConflict  func(addr string)
	// onRefusedExchange receives another host's member list when this host refuses to merge that list. It may be nil.
	onRefusedExchange func([]*serf.Member)
}

// NotifyMerge implements serf.MergeDelegate.
func (a *memberAdmissionCheck) NotifyMerge(hosts []*serf.Member) error {
	for _, h := range hosts {
		if err := a.checkMeshAndName(h); err != nil {
			if a.onRefusedExchange != nil {
				a.onRefusedExchange(hosts)
			}
			return err
		}
	}
	return nil
}

func (a *memberAdmissionCheck) checkMeshAndName(h *serf.Member) error {
	if !nameRule().MatchString(h.Name) {
		return fmt.Errorf("refuse host: its name %.80q breaks the rules", h.Name)
	}
	if mesh := h.Tags[meshTag]; mesh != a.mesh {
		return fmt.Errorf("refuse host %s: it is of mesh %.80q, not %q", h.Name, mesh, a.mesh)
	}
	if h.Name != a.name || h.Status == serf.StatusLeft {
		return nil
	}
	if addr := addrPort(h.Addr, h.Port); slices.Contains(a.former, addr) && time.Now().Before(a.formerUntil) {
		return fmt.Errorf("join mesh: the others still know this host at %s, where it was", addr)
	} else if addr != a.self {
		a.onConflict(addr.String())
		return fmt.Errorf("refuse host %s at %s: the name is this host's", h.Name, addr)
	}
	return nil
}

// admissionCache remembers the hosts that have passed the admission check, and the tags that they had. memberlist repeats
// the check for each repeated message and for each host in a state exchange, and without the cache serf would decode the
// tags every time. The cache is used under memberlist's node lock.
type admissionCache struct {
	self  string // this host's name; always checked, because another host may claim it
	check memberlist.AliveDelegate
	seed  maphash.Seed
	tags  map[string]uint64 // by host: the hash of its accepted tags
}

func newAdmissionCache(self string, check memberlist.AliveDelegate) *admissionCache {
	return &admissionCache{self: self, check: check, seed: maphash.MakeSeed(), tags: map[string]uint64{}}
}

// NotifyAlive implements memberlist.AliveDelegate.
func (a *admissionCache) NotifyAlive(n *memberlist.Node) error {
	sum := maphash.Bytes(a.seed, n.Meta)
	if known, ok := a.tags[n.Name]; ok && known == sum && n.Name != a.self && n.Addr.To16() != nil {
		return nil
	}
	if err := a.check.NotifyAlive(n); err != nil {
		return err
	}
	if len(a.tags) >= maxRecords {
		clear(a.tags)
	}
	a.tags[n.Name] = sum
	return nil
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}

// conflictRetention is how long a conflict is remembered after it was last seen. A
// refused host asks again every few seconds.
const conflictRetention = 2 * time.Minute

// conflictTracker remembers the last name conflict, and sends each new one on ch. Pool.mu guards it.
type conflictTracker struct {
	last *ConflictError
	seen time.Time
	ch   chan error // capacity 1: the newest unread conflict
}

func (c *conflictTracker) record(e *ConflictError, now time.Time) (isNew bool) {
	isNew = c.current(now) == nil || *c.last != *e
	c.last, c.seen = e, now
	if !isNew {
		return false
	}
	select {
	case <-c.ch:
	default:
	}
	c.ch <- e
	return true
}

func (c *conflictTracker) current(now time.Time) *ConflictError {
	if c.last == nil || now.Sub(c.seen) > conflictRetention {
		return nil
	}
	return c.last
}

// clearRefusal forgets that this host was refused as a newcomer. It is called once the host has joined.
func (c *conflictTracker) clearRefusal() {
	if c.last != nil && c.last.Refused {
		c.last = nil
	}
}

// condenseJoinError condenses memberlist's multi-line join error to one line.
func condenseJoinError(err error) error {
	if err == nil {
		return nil
	}
	var texts []string
	for line := range strings.Lines(err.Error()) {
		line = strings.TrimLeft(strings.TrimSpace(line), "* ")
		if line != "" && !strings.HasSuffix(line, "occurred:") {
			texts = append(texts, strings.TrimPrefix(line, "failed to join "))
		}
	}

	text, hint := strings.Join(texts, "; "), ""
	for _, hangup := range []string{"EOF", "reset by peer", "broken pipe", "closed pipe"} {
		if strings.Contains(text, hangup) {
			hint = " (a host that hangs up is of another mesh, or has another gossip key)"
		}
	}
	return fmt.Errorf("join mesh: %s%s; trying again", text, hint)
}
