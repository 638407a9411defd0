package kernel

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// A client repeats an unanswered SYN after a second, and the rules below send that SYN to a copy on another host. The
// conntrack entry of a first SYN expires just in time for that, so the repeated one is translated anew. A set tells it from
// a first one, and a hash of its source gives the backend that it has tried. Its own entry has the usual timeouts, so a path
// with a round trip of over a second still connects.
const (
	setConnecting    = "connecting" // the connections whose first SYN was sent a moment ago
	connectingFor    = 2 * time.Second
	maxConnecting    = 1 << 16 // while the set is full, a connection stays with its first backend
	firstSYNPolicy   = "first-syn"
	firstSYNSeconds  = 1
	sourceHashSeed   = 1 // the kernel would draw a seed for each rule
	featureTestTable = tableName + "-test"
)

func (r *ruleset) connectingSet() *nftables.Set {
	addr, port := r.family.addrType, nftables.TypeInetService
	return &nftables.Set{
		Table: r.table, Name: setConnecting, KeyType: nftables.MustConcatSetType(addr, port, addr, port),
		Dynamic: true, HasTimeout: true, Timeout: connectingFor, Size: maxConnecting,
	}
}

// addRetryObjects adds the set and the timeout policy that the rules of addRetryRules need.
func (r *ruleset) addRetryObjects() {
	// The library would send its own value for each other TCP state. Without them, the kernel takes the host's settings.
	clear(expr.CtStateTCPTimeoutDefaults)
	r.conn.AddObj(&nftables.NamedObj{Table: r.table, Name: firstSYNPolicy, Type: nftables.ObjTypeCtTimeout, Obj: &expr.CtTimeout{
		L3Proto: uint16(r.family.table), L4Proto: unix.IPPROTO_TCP, Policy: expr.CtStatePolicyTimeout{expr.CtStateTCPSYNSENT: firstSYNSeconds},
	}})
	r.err = cmp.Or(r.err, r.conn.AddSet(r.connectingSet(), nil))
}

// addRetryRules adds the rules that balance the matching TCP connections, and send a repeated SYN to another host. They note
// its destination as unanswered, because the second backend's answer hides the silence of the first.
func (r *ruleset) addRetryRules(chain *nftables.Chain, match []expr.Any, first, second []names.Backend) {
	words := r.family.addrType.Bytes/4 + 1 // of an address with its port
	connection := slices.Concat(r.loadSource(firstWord), r.loadDestination(firstWord+words))
	noteUnanswered := append(r.loadDestination(firstWord), &expr.Dynset{SrcRegKey: firstWord, SetName: setUnanswered, Operation: unix.NFT_DYNSET_OP_UPDATE})
	hash := r.hashSource(len(first))

	r.addRules(chain, slices.Concat(match, connection, matchSetMember(setConnecting), noteUnanswered, hash, r.translateByIndex(second)))
	r.addRules(chain, slices.Concat(match, connection, []expr.Any{
		&expr.Dynset{SrcRegKey: firstWord, SetName: setConnecting, Operation: unix.NFT_DYNSET_OP_ADD},
		&expr.Objref{Type: int(nftables.ObjTypeCtTimeout), Name: firstSYNPolicy},
	}))
	r.addRules(chain, slices.Concat(match, hash, r.translateByIndex(first)))
}

// hashSource loads a number below n that depends only on the packet's source address and port.
func (r *ruleset) hashSource(n int) []expr.Any {
	return append(r.loadSource(firstWord), &expr.Hash{
		Type: expr.HashTypeJenkins, SourceRegister: firstWord, Length: r.family.addrType.Bytes + 4, Seed: sourceHashSeed, Modulus: uint32(n), DestRegister: reg,
	})
}

// loadSource loads the packet's source address and port as a concatenation.
func (r *ruleset) loadSource(into uint32) []expr.Any {
	size := r.family.addrType.Bytes
	return []expr.Any{
		&expr.Payload{DestRegister: into, Base: expr.PayloadBaseNetworkHeader, Offset: r.family.daddrOffset - size, Len: size},
		&expr.Payload{DestRegister: into + size/4, Base: expr.PayloadBaseTransportHeader, Len: 2},
	}
}

// loadDestination is like loadSource, for the destination.
func (r *ruleset) loadDestination(into uint32) []expr.Any {
	size := r.family.addrType.Bytes
	return []expr.Any{&expr.Payload{DestRegister: into, Base: expr.PayloadBaseNetworkHeader, Offset: r.family.daddrOffset, Len: size}, loadPort(into + size/4)}
}

// pairAcrossHosts returns the backends, and for each one a backend on another host. It spreads those evenly if no host has
// more than half of the backends. Both lists are nil if all backends share a host.
func pairAcrossHosts(backends []names.Backend) (first, second []names.Backend) {
	byHost, most := map[string]int{}, 0
	for _, b := range backends {
		byHost[b.Host]++
		most = max(most, byHost[b.Host])
	}
	if len(byHost) < 2 {
		return nil, nil
	}

	first = slices.SortedStableFunc(slices.Values(backends), func(a, b names.Backend) int { return cmp.Compare(a.Host, b.Host) })
	n, start := len(first), 0 // start is the index of the first backend of a host
	for i, b := range first {
		if b.Host != first[start].Host {
			start = i
		}
		next := first[(i+most)%n]
		if next.Host == b.Host {
			next = first[(start+most+i%(n-most))%n]
		}
		second = append(second, next)
	}
	return first, second
}

// kernelCanRetry reports whether the kernel has all that addRetryRules needs. Its transaction leaves nothing behind.
func (b *Balancer) kernelCanRetry(serviceRange netip.Prefix) bool {
	return b.commit(func(c *nftables.Conn) error {
		r := newRuleset(c, serviceRange)
		r.table.Name = featureTestTable
		c.AddTable(r.table)
		r.addRetryObjects()
		r.addRegularChain("test", append(r.hashSource(2), &expr.Objref{Type: int(nftables.ObjTypeCtTimeout), Name: firstSYNPolicy}))
		c.DelTable(r.table)
		return r.err
	}) == nil
}
