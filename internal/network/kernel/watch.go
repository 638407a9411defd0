package kernel

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// Watch runs the callback whenever another program changes the nftables ruleset, until ctx ends. If ganglion's own table was
// affected, the next Apply rewrites that table in full.
//
// It reads the netlink group itself, because the library's Monitor ends when its buffer overflows.
func (b *Balancer) Watch(ctx context.Context, onChange func()) error {
	return receiveNotifications(ctx, b.events, func(messages []netlink.Message, lost bool) {
		if lost {
			b.needsReplace.Store(true)
			onChange()
		}
		for _, m := range messages {
			if m.Header.Type&0xff == unix.NFT_MSG_NEWGEN { // the kernel sends this message at the end of each transaction
				onChange()
			} else if tableOf(m) == tableName {
				b.needsReplace.Store(true)
			}
		}
	})
}

// WatchAddrs runs the callback whenever the host's network configuration changes, until ctx ends. It watches IP addresses,
// routing rules and forwarding settings. It also notices when one of ganglion's routes is deleted.
func WatchAddrs(ctx context.Context, onChange func()) error {
	const groups = unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR | unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV6_ROUTE |
		unix.RTMGRP_IPV4_RULE | 1<<(unix.RTNLGRP_IPV6_RULE-1) | 1<<(unix.RTNLGRP_IPV4_NETCONF-1)
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Groups: groups})
	if err != nil {
		return fmt.Errorf("watch addresses: %w", err)
	}
	defer conn.Close()
	return receiveNotifications(ctx, conn, func(messages []netlink.Message, lost bool) {
		if lost || slices.ContainsFunc(messages, concernsServices) {
			onChange()
		}
	})
}

func concernsServices(m netlink.Message) bool {
	const protocolOffset = 5 // byte offset of rtm_protocol in struct rtmsg
	if m.Header.Type == unix.RTM_DELROUTE {
		return len(m.Data) > protocolOffset && m.Data[protocolOffset] == routeProtocol
	}
	return m.Header.Type != unix.RTM_NEWROUTE
}

// receiveNotifications reads netlink notifications and passes them to the callback, until ctx ends. The callback's second
// argument is true if messages were lost to a buffer overflow.
func receiveNotifications(ctx context.Context, conn *netlink.Conn, handle func(messages []netlink.Message, lost bool)) error {
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })()
	for {
		messages, err := conn.Receive()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("read the kernel's notifications: %w", err)
		}
		handle(messages, err != nil)
	}
}

// tableOf returns the table that a message is about. Tables, chains, rules, sets and elements
// all name it in attribute 1, after a header of 4 bytes.
func tableOf(m netlink.Message) string {
	attrs, err := netlink.NewAttributeDecoder(m.Data[min(4, len(m.Data)):])
	for err == nil && attrs.Next() {
		if attrs.Type() == unix.NFTA_TABLE_NAME {
			return attrs.String()
		}
	}
	return ""
}

// ignoreChangesBy keeps the agent from being notified of its own nftables writes, by attaching a filter to the events
// socket. A large write would otherwise overflow that socket, and every overflow triggers another rewrite of the table.
func ignoreChangesBy(writer, events *netlink.Conn) error {
	const pidOffset = 12 // byte offset of nlmsg_pid in a netlink header; BPF loads it as big-endian
	filter, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: pidOffset, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: binary.BigEndian.Uint32(nativeUint32(writer.PID())), SkipFalse: 1},
		bpf.RetConstant{Val: 0},
		bpf.RetConstant{Val: ^uint32(0)},
	})
	if err != nil {
		return err
	}
	return events.SetBPF(filter)
}
