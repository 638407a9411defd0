// Package kernel makes the Linux kernel balance service addresses. It keeps the nftables table
// "ganglion" and the routes of the service range, and ends the connections to copies that are
// gone. The table and the routes outlive the process.
package kernel

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// socketBuffer lets one transaction hold the table of thousands of apps, and its acknowledgements.
const socketBuffer = 256 << 20

// lockName is an abstract socket. Like the table, it belongs to a network namespace.
const lockName = "@ganglion-services"

// Balancer owns the table of one network namespace. Watch may run beside the other methods,
// which are for one goroutine.
type Balancer struct {
	lock    io.Closer
	events  *netlink.Conn // changes of the ruleset by others
	damaged atomic.Bool   // the table may differ from written

	fallback netip.Addr // see SetFallback

	conn    *nftables.Conn // nil after a failed transaction
	written names.View     // zero: unknown
	self    netip.Addr

	uplinks  []string // see Confine
	network  layout   // as written
	elements elements // as written
}

// Open fails without nftables or the right to use it, and if another agent owns the table. It
// changes nothing.
func Open() (_ *Balancer, err error) {
	b := &Balancer{}
	defer func() {
		if err != nil {
			b.Close()
		}
	}()
	if b.events, err = netlink.Dial(unix.NETLINK_NETFILTER, nil); err == nil {
		err = b.events.JoinGroup(unix.NFNLGRP_NFTABLES)
	}
	if err == nil {
		err = b.dial()
	}
	if err == nil {
		_, err = b.conn.ListTables()
	}
	if errors.Is(err, unix.EPERM) {
		return nil, errors.New("the agent lacks CAP_NET_ADMIN")
	}
	if err != nil {
		return nil, fmt.Errorf("the kernel has no nftables: %w", err)
	}
	lock, err := net.ListenPacket("unixgram", lockName)
	if err != nil {
		return nil, errors.New("another agent in this network namespace has the nftables table")
	}
	b.lock = lock
	return b, nil
}

func (b *Balancer) dial() (err error) {
	b.conn, err = nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(c *netlink.Conn) error {
		return errors.Join(c.SetReadBuffer(socketBuffer), c.SetWriteBuffer(socketBuffer), ignoreChangesBy(c, b.events))
	}))
	return err
}

// Close releases the table and leaves it in the kernel.
func (b *Balancer) Close() {
	if b.conn != nil {
		_ = b.conn.CloseLasting()
	}
	if b.events != nil {
		b.events.Close()
	}
	if b.lock != nil {
		b.lock.Close()
	}
}

// Apply makes the kernel balance view on the host whose address is self, in one transaction.
// It writes only the chains of changed apps. It replaces the whole table the first time, and
// after another program has changed it; replaced reports that.
func (b *Balancer) Apply(view names.View, self netip.Addr) (replaced bool, err error) {
	network, want := layoutOf(view, b.uplinks), elementsOf(view)
	if network.sources, err = listSources(network.copies); err != nil {
		return false, err
	}
	replaced = b.damaged.Swap(false) || view.Range != b.written.Range || self != b.self || !network.equal(b.network)
	before, had := b.written, b.elements
	err = b.commit(func(c *nftables.Conn) error {
		r := newRuleset(c, view.Range)
		if r.network = network; replaced {
			deleteTables(c)
			before, had = names.View{}, elements{}
			r.addBase(self)
			r.addDNS(view.Self, b.fallback)
		}
		r.change(before, view)
		r.changeNetwork(before, view, had, want)
		return r.err
	})
	if err != nil {
		return replaced, fmt.Errorf("write nftables table %s: %w", tableName, err)
	}
	if replaced { // only now: with a route and no table, connections would hang
		if err := errors.Join(replaceRoutes(view.Range, self, view.Range != b.written.Range), replaceRules(view.Range, network)); err != nil {
			b.written = names.View{}
			return true, err
		}
	}
	b.written, b.self, b.network, b.elements = view, self, network, want
	return replaced, nil
}

// Confine makes the next Apply drop the packets that arrive at these links and are for neither this
// host nor a copy. Call it before their forwarding is turned on.
func (b *Balancer) Confine(uplinks []string) { b.uplinks = uplinks }

// Mend restores the routes and routing rules if another program has removed them.
func (b *Balancer) Mend() (err error) {
	if !b.written.Range.IsValid() {
		return nil
	}
	if !routed(b.written.Range, b.self) {
		err = replaceRoutes(b.written.Range, b.self, false)
	}
	return errors.Join(err, replaceRules(b.written.Range, b.network))
}

// Remove removes the table and the routes, also those of an earlier agent.
func (b *Balancer) Remove() error {
	b.written = names.View{}
	err := errors.Join(removeRoutes(netip.Prefix{}), replaceRules(netip.Prefix{}, layout{}), b.commit(func(c *nftables.Conn) error {
		deleteTables(c)
		return nil
	}))
	if err != nil {
		return fmt.Errorf("remove nftables table %s and its routes: %w", tableName, err)
	}
	return nil
}

// commit runs one transaction. After a failure the outcome is unknown, and the socket may hold
// stale answers.
func (b *Balancer) commit(build func(*nftables.Conn) error) (err error) {
	if b.conn == nil {
		err = b.dial()
	}
	if err == nil {
		err = build(b.conn)
	}
	if err == nil {
		err = b.conn.Flush()
	}
	if err == nil {
		return nil
	}
	if b.conn != nil {
		_ = b.conn.CloseLasting()
	}
	b.conn, b.written = nil, names.View{}
	if errno, ok := errors.AsType[unix.Errno](err); ok { // the library reports it once for each message
		err = errno
	}
	if errors.Is(err, unix.EMSGSIZE) || errors.Is(err, unix.ENOBUFS) {
		return fmt.Errorf("%w; raise net.core.wmem_max and net.core.rmem_max", err)
	}
	return err
}
