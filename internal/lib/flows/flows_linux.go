package flows

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Flow is an entry of the conntrack table.
type Flow struct {
	Protocol uint8
	Client   netip.AddrPort
	Dest     netip.AddrPort // the address to which the client sends
	Server   netip.AddrPort // the address that answers, which differs from Dest after destination NAT
	TCPState uint8          // one of the kernel's TCP_CONNTRACK values; 0 for other protocols
}

// List returns the matching flows of an address family, such as unix.AF_INET.
func List(family uint8, match func(Flow) bool) ([]Flow, error) {
	var list []Flow
	err := dump(family, func(e entry) {
		if f := e.flow(); match(f) {
			list = append(list, f)
		}
	})
	return list, err
}

// Delete deletes the matching flows of an address family. It calls beforeDelete, unless that is nil, for each of them.
//
// Reading a large table takes long. Meanwhile a handshake may complete, or a client may use its port for a new connection
// to another server. Without its entry, such a connection would hang. So Delete reads a matching flow again, and calls
// match a second time.
func Delete(family uint8, match func(Flow) bool, beforeDelete func(Flow)) error {
	var keys []key
	err := dump(family, func(e entry) {
		if match(e.flow()) {
			keys = append(keys, e.key())
		}
	})
	if err != nil || len(keys) == 0 {
		return err
	}

	socket, err := nl.Subscribe(unix.NETLINK_NETFILTER) // without groups, this only opens a socket
	if err != nil {
		return fmt.Errorf("open the conntrack table: %w", err)
	}
	defer socket.Close()
	shared := map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: socket}}
	ask := func(operation int, k key) ([][]byte, error) {
		r := newRequest(family, operation, unix.NLM_F_ACK)
		r.Sockets = shared
		r.AddRawData(k)
		return r.Execute(unix.NETLINK_NETFILTER, 0)
	}

	var failed error
	for _, k := range keys {
		answer, err := ask(nl.IPCTNL_MSG_CT_GET, k)
		if len(answer) == 1 {
			if current := entryOf(answer[0]).flow(); match(current) {
				if beforeDelete != nil {
					beforeDelete(current)
				}
				_, err = ask(nl.IPCTNL_MSG_CT_DELETE, k)
			}
		}
		if !errors.Is(err, unix.ENOENT) { // a flow may end by itself at any time
			failed = cmp.Or(failed, err)
		}
	}
	return failed
}

func dump(family uint8, each func(entry)) error {
	err := newRequest(family, nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP).ExecuteIter(unix.NETLINK_NETFILTER, 0, func(message []byte) bool {
		each(entryOf(message))
		return true
	})
	if err != nil && !errors.Is(err, nl.ErrDumpInterrupted) { // the table may change while it is read
		return fmt.Errorf("read the conntrack table: %w", err)
	}
	return nil
}

func newRequest(family uint8, operation, flags int) *nl.NetlinkRequest {
	r := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|operation, flags)
	r.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: nl.NFNETLINK_V0})
	return r
}
