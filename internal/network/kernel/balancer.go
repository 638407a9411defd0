// Package kernel makes the Linux kernel balance service addresses. It keeps the nftables table
// "ganglion" and the routes of the service range, and ends the connections to copies that are
// gone. The table and the routes outlive the process.
package kernel

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// socketBuffer is the size of the netlink socket's buffers: enough for one transaction with thousands of apps, and its
// acknowledgements.
const socketBuffer = 256 << 20

// lockName is the abstract Unix socket that an agent binds to claim the nftables table. Like the table, it is per network
// namespace.
const lockName = "@ganglion-services"

// Balancer owns the nftables table of one network namespace. Watch may run concurrently with the other methods, which must
// all be called from one goroutine.
type Balancer struct {
	lock         io.Closer
	events       *netlink.Conn // receives other programs' changes of the ruleset
	needsReplace atomic.Bool   // the next Apply must rewrite the whole nftables table

	fallback netip.Addr // name server for the copies' DNS queries while no agent answers

	conn    *nftables.Conn // nil after a failed transaction
	written names.View     // the view that was last written; zero if unknown
	self    netip.Addr

	canRetry bool // see kernelCanRetry; tested before the whole table is written

	uplinks  []string      // host interfaces on which forwarding is limited to the copies' traffic
	network  networkLayout // layout of the copies' network as last written to the kernel
	elements setContents   // contents of the nftables sets as last written to the kernel
	filter   portFilter    // restrictions of ports as last written to the kernel
}

// Open returns a Balancer, and changes nothing in the kernel. It fails without nftables or the right to use it, and if
// another agent owns the table.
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

// Close closes the netlink sockets and releases the lock, so that another agent can take over. The nftables rules stay in
// effect.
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

// Apply writes the load-balancing rules for view in one transaction; self is this host's address. It normally writes only
// the chains of changed apps. It replaces the whole table the first time and after another program has changed it, and then
// returns replaced as true.
func (b *Balancer) Apply(view names.View, self netip.Addr) (replaced bool, err error) {
	network, newElements := layoutOf(view, b.uplinks), setContentsOf(view)
	if network.sources, err = listPolicyRoutedSources(network.copyRange); err != nil {
		return false, err
	}

	replaced = b.needsReplace.Swap(false) || view.Range != b.written.Range || self != b.self || !network.equal(b.network)
	if replaced && !b.canRetry {
		b.canRetry = b.kernelCanRetry(view.Range)
	}

	before, oldElements, oldFilter, filter := b.written, b.elements, b.filter, portFilterOf(view.Access)
	err = b.commit(func(c *nftables.Conn) error {
		r := newRuleset(c, view.Range)
		if r.network, r.canRetry = network, b.canRetry; replaced {
			deleteTables(c)
			before, oldElements, oldFilter = names.View{}, setContents{}, portFilter{}
			r.addTableAndBaseChains(self)
			r.addDNS(view.Self, b.fallback)
		}
		r.changeServices(before, view)
		r.changeNetwork(before, view, oldElements, newElements)
		return cmp.Or(r.err, changePortFilter(c, oldFilter, filter))
	})
	if err != nil {
		return replaced, fmt.Errorf("write nftables table %s: %w", tableName, err)
	}

	if replaced { // add routes after the table: with a route but no table, connections would hang
		if err := errors.Join(replaceRoutes(view.Range, self, view.Range != b.written.Range), replaceRules(view.Range, network)); err != nil {
			b.written = names.View{}
			return true, err
		}
	}
	b.written, b.self, b.network, b.elements, b.filter = view, self, network, newElements, filter
	return replaced, nil
}

// RestrictForwarding keeps the host from acting as a general router on the given interfaces. Incoming packets are dropped unless they
// are addressed to this host or to a copy. This takes effect with the next Apply, and must come before IP forwarding is
// enabled.
func (b *Balancer) RestrictForwarding(uplinks []string) { b.uplinks = uplinks }

// RestoreRoutes restores the routes and routing rules if another program has removed them.
func (b *Balancer) RestoreRoutes() (err error) {
	if !b.written.Range.IsValid() {
		return nil
	}
	if !isRouted(b.written.Range, b.self) {
		err = replaceRoutes(b.written.Range, b.self, false)
	}
	return errors.Join(err, replaceRules(b.written.Range, b.network))
}

// Remove removes the table and the routes, also those of an earlier agent.
func (b *Balancer) Remove() error {
	b.written = names.View{}
	err := errors.Join(removeRoutes(netip.Prefix{}), replaceRules(netip.Prefix{}, networkLayout{}), b.commit(func(c *nftables.Conn) error {
		deleteTables(c)
		return nil
	}))
	if err != nil {
		return fmt.Errorf("remove nftables table %s and its routes: %w", tableName, err)
	}
	return nil
}

// commit builds and runs one nftables transaction. After a failure it drops the connection and forgets the written view,
// because the outcome is unknown and the socket may hold stale answers.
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
	if errno, ok := errors.AsType[unix.Errno](err); ok { // keep one errno: the library repeats it for each netlink message
		err = errno
	}
	if errors.Is(err, unix.EMSGSIZE) || errors.Is(err, unix.ENOBUFS) {
		return fmt.Errorf("%w; raise net.core.wmem_max and net.core.rmem_max", err)
	}
	return err
}
