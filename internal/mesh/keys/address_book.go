package keys

import (
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

const (
	contactsFile   = "contacts.json"
	contactsFormat = 1

	maxVoters   = 8  // maximum number of voter addresses in an answer
	maxContacts = 24 // maximum number of addresses stored in contactsFile
	maxAsked    = 12 // maximum number of hosts asked in one round; an overloaded agent asks fewer
)

// hostAddressBook remembers the mesh addresses of other hosts, because a host that has missed a rotation of the gossip key
// learns none from gossip.
type hostAddressBook struct {
	mesh  mesh.Membership
	dir   string
	seeds []string
	log   *slog.Logger

	stored []string
}

func (h *hostAddressBook) load() {
	err := durable.ReadOrQuarantine(filepath.Join(h.dir, contactsFile), contactsFormat, &h.stored, h.log, "it is written anew once other hosts are met")
	if err != nil {
		h.log.Warn("read the addresses of other hosts", "error", err)
	}
}

// save stores the addresses of the voters and of some other hosts, if they have changed. Its cost
// does not grow with the mesh.
func (h *hostAddressBook) save() {
	addrs, members := voterAddrs(h.mesh), h.mesh.Pool.Members()
	for _, m := range members[:min(len(members), maxContacts-len(addrs))] {
		if addr := m.Tags[mesh.TagMesh]; m.Status != gossip.StatusLeft && m.Name != h.mesh.Self.Name && !mesh.IsWorker(m) && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}

	if slices.Sort(addrs); len(addrs) == 0 || slices.Equal(addrs, h.stored) {
		return
	}
	b, err := durable.Marshal(contactsFormat, addrs)
	if err == nil {
		err = durable.Replace(filepath.Join(h.dir, contactsFile), b, 0o600)
	}
	if err != nil { // only a debug line, because a full disk is reported separately
		h.log.Debug("store the addresses of other hosts", "error", err)
		return
	}
	h.stored = addrs
}

// voterAddrs returns the mesh addresses of the other Raft servers that gossip sees alive.
func voterAddrs(m mesh.Membership) (addrs []string) {
	for _, h := range m.Pool.Tagged(mesh.TagRaftID) {
		if h.Name != m.Self.Name && len(addrs) < maxVoters {
			addrs = append(addrs, h.Tags[mesh.TagMesh])
		}
	}
	return addrs
}

// addrsToAsk returns the addresses to ask in one round: live voters, then all other hosts that this one knows of. Each
// group is in random order, so that the hosts of a mesh spread over the voters.
func (h *hostAddressBook) addrsToAsk() *addrQueue {
	others := slices.Concat(h.stored, h.seeds)
	if node := h.mesh.Raft.Node(); node != nil {
		for _, p := range node.Status().Peers {
			others = append(others, p.Addr)
		}
	}

	// An earlier release stored only gossip ports. Guess each mesh port from the distance between the two ports on this host.
	_, gossipPort := h.mesh.Pool.LocalAddr()
	for _, peer := range h.mesh.Pool.PendingJoinAddrs() {
		if at, err := netip.ParseAddrPort(peer); err == nil && len(h.stored) == 0 {
			others = append(others, netip.AddrPortFrom(at.Addr(), at.Port()+uint16(h.mesh.Self.Port-gossipPort)).String())
		}
	}

	q := &addrQueue{addrs: shuffled(others), seen: map[string]bool{"": true, h.mesh.Self.Addr(): true}, slowdown: h.mesh.Pace.Slowdown}
	q.prefer(voterAddrs(h.mesh))
	return q
}

// addrQueue yields at most maxAsked addresses, each once. It yields fewer on an overloaded host, because each costs a
// TLS handshake.
type addrQueue struct {
	addrs    []string
	seen     map[string]bool
	asked    int
	slowdown func() int
}

func (q *addrQueue) next() (string, bool) {
	for len(q.addrs) > 0 && q.asked*q.slowdown() < maxAsked {
		addr := q.addrs[0]
		if q.addrs = q.addrs[1:]; !q.seen[addr] {
			q.seen[addr], q.asked = true, q.asked+1
			return addr, true
		}
	}
	return "", false
}

// prefer puts the addresses of voters first.
func (q *addrQueue) prefer(voters []string) {
	q.addrs = slices.Concat(shuffled(voters[:min(len(voters), maxVoters)]), q.addrs)
}

func shuffled(addrs []string) []string {
	addrs = slices.Clone(addrs)
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	return addrs
}
