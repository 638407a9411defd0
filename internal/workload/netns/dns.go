//go:build linux

package netns

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// RedirectDNS makes the agent's DNS server reachable at 127.0.0.11:53 inside a copy's new network namespace. Its nftables
// rules send the queries to an unused address just below the gateway, such as 10.1.2.0 for 10.1.2.1. The host forwards them
// from there to the DNS server.
//
// The rules keep no state, so the namespace needs no connection tracking. No socket is involved,
// so the copy may bind port 53 itself.
func RedirectDNS(namespaceFD int, copyAddr, gateway netip.Addr) error {
	const (
		priority     = -310   // runs before connection tracking, which the copy may turn on
		saddr, daddr = 12, 16 // offsets in the IP header
		sport, dport = 0, 2   // offsets in the header of TCP or UDP
	)

	c, err := nftables.New(nftables.WithNetNSFd(namespaceFD))
	if err != nil {
		return fmt.Errorf("redirect DNS: %w", err)
	}
	table := c.AddTable(&nftables.Table{Name: "ganglion-dns", Family: nftables.TableFamilyIPv4})
	add := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, parts ...[]expr.Any) {
		chain := c.AddChain(&nftables.Chain{Name: name, Table: table, Type: kind, Hooknum: hook, Priority: nftables.ChainPriorityRef(priority)})
		c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: slices.Concat(parts...)})
	}

	inside, client, outside := []byte{127, 0, 0, 11}, []byte{127, 0, 0, 1}, gateway.Prev().AsSlice()
	port := binary.BigEndian.AppendUint16(nil, 53)
	add("queries", nftables.ChainTypeRoute, nftables.ChainHookOutput,
		matchHeader(expr.PayloadBaseNetworkHeader, daddr, inside), matchHeader(expr.PayloadBaseTransportHeader, dport, port),
		rewriteAddr(saddr, copyAddr.AsSlice()), rewriteAddr(daddr, outside))
	add("answers", nftables.ChainTypeFilter, nftables.ChainHookInput,
		matchHeader(expr.PayloadBaseNetworkHeader, saddr, outside), matchHeader(expr.PayloadBaseTransportHeader, sport, port),
		rewriteAddr(saddr, inside), rewriteAddr(daddr, client))
	if err := c.Flush(); err != nil {
		return fmt.Errorf("redirect DNS: %w", err)
	}
	return nil
}

func matchHeader(base expr.PayloadBase, offset uint32, value []byte) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: uint32(len(value))},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: value},
	}
}

// rewriteAddr sets an address of the IP header, and corrects the checksums.
func rewriteAddr(offset uint32, addr []byte) []expr.Any {
	const sumOffset = 10
	return []expr.Any{
		&expr.Immediate{Register: 1, Data: addr},
		&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: uint32(len(addr)),
			CsumType: expr.CsumTypeInet, CsumOffset: sumOffset, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR,
		},
	}
}
