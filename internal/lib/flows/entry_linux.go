package flows

import (
	"cmp"
	"encoding/binary"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// entry holds the netlink attributes of a conntrack entry.
type entry []byte

// key holds the netlink attributes that name an entry in a request.
type key []byte

func entryOf(message []byte) entry { return message[min(nl.SizeofNfgenmsg, len(message)):] }

// key names the entry by its reply tuple, which has the server's address. The original tuple would also find the client's
// next connection from the same port. The entry's ID does not tell those two apart: the kernel derives it from the original
// tuple and a memory address, which it reuses at once.
func (e entry) key() key {
	k := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, attribute(e, nl.CTA_TUPLE_REPLY)).Serialize()
	if zone := attribute(e, nl.CTA_ZONE); zone != nil {
		k = append(k, nl.NewRtAttr(nl.CTA_ZONE, zone).Serialize()...)
	}
	return k
}

func (e entry) flow() Flow {
	original, reply := attribute(e, nl.CTA_TUPLE_ORIG), attribute(e, nl.CTA_TUPLE_REPLY)
	return Flow{
		Protocol: uint8Of(attribute(original, nl.CTA_TUPLE_PROTO, nl.CTA_PROTO_NUM)),
		Client:   endOf(original, nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC, nl.CTA_PROTO_SRC_PORT),
		Dest:     endOf(original, nl.CTA_IP_V4_DST, nl.CTA_IP_V6_DST, nl.CTA_PROTO_DST_PORT),
		Server:   endOf(reply, nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC, nl.CTA_PROTO_SRC_PORT),
		TCPState: uint8Of(attribute(e, nl.CTA_PROTOINFO, nl.CTA_PROTOINFO_TCP, nl.CTA_PROTOINFO_TCP_STATE)),
	}
}

// endOf returns the source or the destination of a tuple. A protocol without ports, such as ICMP, has port 0.
func endOf(tuple []byte, v4Type, v6Type, portType uint16) netip.AddrPort {
	v4, _ := netip.AddrFromSlice(attribute(tuple, nl.CTA_TUPLE_IP, v4Type))
	v6, _ := netip.AddrFromSlice(attribute(tuple, nl.CTA_TUPLE_IP, v6Type))
	var port [2]byte
	copy(port[:], attribute(tuple, nl.CTA_TUPLE_PROTO, portType))
	return netip.AddrPortFrom(cmp.Or(v4, v6), binary.BigEndian.Uint16(port[:]))
}

func uint8Of(value []byte) uint8 {
	if len(value) == 0 {
		return 0
	}
	return value[0]
}

// attribute returns the value at a path of nested attribute types, or nil.
func attribute(attrs []byte, path ...uint16) []byte {
	if len(path) == 0 {
		return attrs
	}
	for len(attrs) >= unix.SizeofNlAttr {
		size, kind := int(binary.NativeEndian.Uint16(attrs)), binary.NativeEndian.Uint16(attrs[2:])&nl.NLA_TYPE_MASK
		if size < unix.SizeofNlAttr || size > len(attrs) {
			return nil
		}
		if kind == path[0] {
			return attribute(attrs[unix.SizeofNlAttr:size], path[1:]...)
		}
		padded := (size + unix.NLA_ALIGNTO - 1) &^ (unix.NLA_ALIGNTO - 1)
		attrs = attrs[min(padded, len(attrs)):]
	}
	return nil
}
