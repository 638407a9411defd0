package kernel

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Unreachable copies are detected from real traffic, so an idle host needs no probes. Whenever a SYN is retransmitted, an
// nftables rule adds its destination to a set, which the agent polls. For a SYN that addRetryRules sends to another
// backend, that destination is the service address or the published port.
const (
	// UnansweredFor is how long the destination of a retransmitted SYN stays in the nftables set.
	UnansweredFor = 3 * time.Second
	// ProbePort is the port on a host's gateway address to which other hosts send probes. The nftables table refuses each
	// connection to it, ahead of any other firewall. That refusal proves that the overlay link carries packets both ways.
	ProbePort = 9

	setUnanswered = "unanswered"
	maxUnanswered = 1024

	ctSeenReply = 1 << 1
	ctConfirmed = 1 << 3 // an earlier packet of the connection has left the host
)

func (r *ruleset) unansweredSYNSet() *nftables.Set {
	return &nftables.Set{
		Table: r.table, Name: setUnanswered, KeyType: nftables.MustConcatSetType(r.family.addrType, nftables.TypeInetService),
		Dynamic: true, HasTimeout: true, Timeout: UnansweredFor, Size: maxUnanswered,
	}
}

// recordUnansweredSYNs creates an nftables set for the destinations of retransmitted SYNs, and returns the rule that fills it.
// The rule must come after destination NAT.
func (r *ruleset) recordUnansweredSYNs() []expr.Any {
	r.err = cmp.Or(r.err, r.conn.AddSet(r.unansweredSYNSet(), nil))
	return slices.Concat(
		matchTCPFlags(tcpSYN),
		exprList(&expr.Ct{Key: expr.CtKeySTATUS, Register: reg}), maskedEquals(nativeUint32(ctConfirmed|ctSeenReply), nativeUint32(ctConfirmed)),
		r.noteUnanswered())
}

// noteUnanswered adds the packet's destination to the set.
func (r *ruleset) noteUnanswered() []expr.Any {
	return append(r.loadDestination(firstWord), &expr.Dynset{SrcRegKey: firstWord, SetName: setUnanswered, Operation: unix.NFT_DYNSET_OP_UPDATE})
}

// ruleToRejectProbePort returns the rule that refuses connections to ProbePort.
func (r *ruleset) ruleToRejectProbePort() []expr.Any {
	return slices.Concat(
		r.loadDaddr(), equals(r.network.gateway().AsSlice()), matchDestPort(unix.IPPROTO_TCP, ProbePort), exprList(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}))
}

// UnansweredSYNReader reads the destinations of retransmitted SYNs from nftables. It has its own netlink connection, so it may be
// used concurrently with the Balancer. The zero value is ready to use.
type UnansweredSYNReader struct {
	conn *nftables.Conn
}

// Read returns the addresses at which TCP connection attempts recently got no reply. The argument serves only to choose
// between IPv4 and IPv6. The result is empty while ganglion's nftables table is missing.
func (u *UnansweredSYNReader) Read(serviceRange netip.Prefix) (list []netip.AddrPort, err error) {
	if u.conn == nil {
		if u.conn, err = nftables.New(nftables.AsLasting()); err != nil {
			return nil, fmt.Errorf("read unanswered connections: %w", err)
		}
	}

	r := newRuleset(u.conn, serviceRange)
	elements, err := u.conn.GetSetElements(r.unansweredSYNSet())
	if err != nil {
		if u.Close(); errors.Is(err, unix.ENOENT) { // close the socket after an error, because it may hold stale answers
			return nil, nil
		}
		return nil, fmt.Errorf("read unanswered connections: %w", err)
	}

	size := int(r.family.addrType.Bytes)
	for _, e := range elements {
		if len(e.Key) >= size+2 {
			addr, _ := netip.AddrFromSlice(e.Key[:size])
			list = append(list, netip.AddrPortFrom(addr, binary.BigEndian.Uint16(e.Key[size:])))
		}
	}
	return list, nil
}

// Close closes the connection. A later Read opens another.
func (u *UnansweredSYNReader) Close() {
	if u.conn != nil {
		_ = u.conn.CloseLasting()
		u.conn = nil
	}
}
