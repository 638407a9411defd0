package senses

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// LinksConfig configures the sense for network links.
type LinksConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Relist is how often all links, addresses and routes are listed, in addition to notifications. Default: 1 min.
	Relist time.Duration
	// Logger receives warnings. Default: discard.
	Logger *slog.Logger
}

// Links reports the state, addresses and default routes of network links. The kernel
// notifies it of each change; after lost notifications it lists and compares everything.
// A link that a rule names counts as down after it disappears.
type Links struct {
	*ruleTargetNames
	cfg   LinksConfig
	table *linkTable // last known state of the links; accessed only by Run
}

// NewLinks returns a sense that reports the links of the network namespace in which it runs.
func NewLinks(cfg LinksConfig) (*Links, error) {
	cfg.Relist = orDefault(cfg.Relist, time.Minute)
	cfg.Logger = loggerOrDiscard(cfg.Logger)
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the sense of links: %w", errNoClock)
	}
	if cfg.Relist < time.Second {
		return nil, fmt.Errorf("set up the sense of links: relist every %s: want at least 1s", cfg.Relist)
	}
	return &Links{ruleTargetNames: newRuleTargetNames(), cfg: cfg, table: newLinkTable()}, nil
}

// Name implements Sense.
func (l *Links) Name() string { return "links" }

// Vars implements Sense.
func (l *Links) Vars() []reflexes.VarID { return linkVars }

const (
	// linkBufferSize is the size of the socket's receive buffer, enough for some thousand unread changes.
	linkBufferSize = 1 << 20
	// relistDelay is how long a sense collects further changes before it lists addresses, routes or systemd units again. A
	// link going up or down is reported at once.
	relistDelay = 100 * time.Millisecond
	// netlinkTimeout limits how long the kernel may take to answer a listing.
	netlinkTimeout = 10 * time.Second
)

// reset implements resettable.
func (l *Links) reset() { l.table.reset() }

// Run implements Sense.
func (l *Links) Run(ctx context.Context, emit Emit) error {
	socket, err := nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK,
		unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE)
	if err != nil {
		return fmt.Errorf("subscribe to changes of links: %w", err)
	}
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		socket.Close()
		return fmt.Errorf("open rtnetlink: %w", err)
	}
	defer handle.Close()

	err = handle.SetSocketTimeout(netlinkTimeout)
	if socket.SetReceiveBufferSize(linkBufferSize, true) != nil { // forcing the size requires CAP_NET_ADMIN
		_ = socket.SetReceiveBufferSize(linkBufferSize, false)
	}

	r := &linkWatchState{Links: l, emit: emit, handle: handle, batches: make(chan netlinkBatch), done: make(chan struct{})}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer socket.Close()
	defer close(r.done)
	wg.Go(func() { r.receiveNetlinkMessages(socket) })
	if err != nil {
		return err
	}
	return r.watchLinks(ctx)
}

// linkWatchState holds the state of one call of Links.Run.
type linkWatchState struct {
	*Links
	emit     Emit
	handle   *netlink.Handle
	batches  chan netlinkBatch
	done     chan struct{}
	readings []reflexes.Reading

	// These flags mark the tables that need to be listed again.
	linksStale, addressesStale, routesStale bool
}

// netlinkBatch is the result of one read of the netlink socket.
type netlinkBatch struct {
	msgs []syscall.NetlinkMessage
	lost bool
	err  error
}

// receiveNetlinkMessages reads the netlink socket until it is closed or fails. If the socket overflows, it asks for a full
// resync, but only after draining the socket. There are two reasons to wait. The kernel keeps dropping messages until the
// queue is empty, and old queued messages would overwrite the resync's result.
func (s *linkWatchState) receiveNetlinkMessages(socket *nl.NetlinkSocket) {
	for lost := false; ; {
		var batch netlinkBatch
		if lost && !isReadable(socket) {
			batch.lost, lost = true, false
		} else {
			msgs, from, err := socket.Receive()
			switch {
			case errors.Is(err, unix.ENOBUFS):
				lost = true
				continue
			case err == nil && from.Pid != nl.PidKernel: // ignore messages that are not from the kernel: any process may send here
				continue
			}
			batch = netlinkBatch{msgs: msgs, err: err}
		}
		select {
		case s.batches <- batch:
		case <-s.done:
			return
		}
		if batch.err != nil {
			return
		}
	}
}

// isReadable reports whether there is something to read from a socket.
func isReadable(socket *nl.NetlinkSocket) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(socket.GetFd()), Events: unix.POLLIN}}, 0)
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}

func (s *linkWatchState) watchLinks(ctx context.Context) error {
	s.table.markAllLinksDirty()
	s.updateLinksNamedByRules()
	s.linksStale, s.addressesStale, s.routesStale = true, true, true
	relist := time.NewTicker(s.cfg.Relist)
	defer relist.Stop()
	list := time.NewTimer(0)
	defer list.Stop()

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed:
			s.updateLinksNamedByRules()
		case <-relist.C:
			s.linksStale, s.addressesStale, s.routesStale = true, true, true
			list.Reset(0)
		case <-list.C:
			if err := s.relistStaleTables(); err != nil {
				return err
			}
			if s.linksStale || s.addressesStale || s.routesStale { // a table changed while it was being listed
				list.Reset(relistDelay)
			}
		case n := <-s.batches:
			if n.err != nil && !errors.Is(n.err, os.ErrClosed) {
				return fmt.Errorf("receive changes of links: %w", n.err)
			}
			quiet := !s.linksStale && !s.addressesStale && !s.routesStale
			s.applyBatch(n)
			if s.linksStale {
				list.Reset(0)
			} else if quiet && (s.addressesStale || s.routesStale) {
				list.Reset(relistDelay)
			}
		}
	}
}

// updateLinksNamedByRules tells the link table which links the current rules mention by name. It emits any readings
// that change as a result.
func (s *linkWatchState) updateLinksNamedByRules() {
	s.readings = s.table.setLinksNamedByRules(s.currentNames(), s.cfg.Now(), s.readings[:0])
	s.emitReadings()
}

// applyBatch reports the link changes in a batch of messages, and marks the tables that need to be listed again.
func (s *linkWatchState) applyBatch(batch netlinkBatch) {
	if batch.lost {
		s.cfg.Logger.Warn("changes of links were lost; listing all")
		s.linksStale, s.addressesStale, s.routesStale = true, true, true
	}
	at := s.cfg.Now()
	s.readings = s.readings[:0]
	for _, m := range batch.msgs {
		switch m.Header.Type {
		case unix.RTM_NEWLINK, unix.RTM_DELLINK:
			s.applyLinkMessage(m, at)
		case unix.RTM_NEWADDR, unix.RTM_DELADDR:
			s.addressesStale = true
		case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
			if len(m.Data) >= unix.SizeofRtMsg && nl.DeserializeRtMsg(m.Data).Dst_len == 0 {
				s.routesStale = true
			}
		}
	}
	s.emitReadings()
}

func (s *linkWatchState) applyLinkMessage(m syscall.NetlinkMessage, at reflexes.Uptime) {
	if len(m.Data) < unix.SizeofIfInfomsg || nl.DeserializeIfInfomsg(m.Data).Family != unix.AF_UNSPEC {
		return // not about the link itself, such as a bridge's message about one of its ports
	}
	header := unix.NlMsghdr(m.Header)
	link, err := netlink.LinkDeserialize(&header, m.Data)
	if err != nil {
		s.cfg.Logger.Debug("a change of a link cannot be read; listing all", "error", err)
		s.linksStale = true
		return
	}
	s.routesStale = true // the kernel sends no message for routes that disappear with their link
	if m.Header.Type == unix.RTM_DELLINK {
		s.readings = s.table.removeLink(link.Attrs().Index, at, s.readings)
		return
	}
	s.setLink(link, at)
}

func (s *linkWatchState) setLink(link netlink.Link, at reflexes.Uptime) {
	const up = unix.IFF_UP | unix.IFF_LOWER_UP
	a := link.Attrs()
	s.readings = s.table.updateLink(a.Index, a.Name, a.RawFlags&up == up, at, s.readings)
}

// relistStaleTables lists the links, addresses and routes that are marked as stale. A table that changes during its
// listing stays marked.
func (s *linkWatchState) relistStaleTables() error {
	at := s.cfg.Now()
	s.readings = s.readings[:0]
	if s.linksStale {
		all, err := s.handle.LinkList()
		if s.linksStale = errors.Is(err, netlink.ErrDumpInterrupted); err != nil && !s.linksStale {
			return fmt.Errorf("list links: %w", err)
		}
		if !s.linksStale { // an interrupted listing may lack some links
			present := make(map[int]bool, len(all))
			for _, link := range all {
				present[link.Attrs().Index] = true
			}
			s.readings = s.table.removeAbsentLinks(present, at, s.readings)
		}
		for _, link := range all {
			s.setLink(link, at)
		}
	}

	if s.addressesStale {
		if err := s.listAddresses(at); err != nil {
			return err
		}
	}
	if s.routesStale {
		if err := s.listRoutes(at); err != nil {
			return err
		}
	}

	s.emitReadings()
	return nil
}

func (s *linkWatchState) listAddresses(at reflexes.Uptime) error {
	all, err := s.handle.AddrList(nil, netlink.FAMILY_ALL)
	if s.addressesStale = errors.Is(err, netlink.ErrDumpInterrupted); err != nil && !s.addressesStale {
		return fmt.Errorf("list addresses: %w", err)
	}
	count := map[int]int{}
	for _, a := range all {
		if a.Scope == int(netlink.SCOPE_UNIVERSE) {
			count[a.LinkIndex]++
		}
	}
	s.readings = s.table.setAddressCounts(count, at, s.readings)
	return nil
}

func (s *linkWatchState) listRoutes(at reflexes.Uptime) error {
	hasDefaultRoute := map[int]bool{}
	err := s.handle.RouteListFilteredIter(netlink.FAMILY_ALL, &netlink.Route{}, 0, func(route netlink.Route) bool {
		if route.Type == unix.RTN_UNICAST && isDefaultRoute(route) {
			hasDefaultRoute[route.LinkIndex] = true
			for _, hop := range route.MultiPath {
				hasDefaultRoute[hop.LinkIndex] = true
			}
		}
		return true
	})
	if s.routesStale = errors.Is(err, netlink.ErrDumpInterrupted); err != nil && !s.routesStale {
		return fmt.Errorf("list routes: %w", err)
	}
	s.readings = s.table.setDefaultRoutes(hasDefaultRoute, at, s.readings)
	return nil
}

func isDefaultRoute(r netlink.Route) bool {
	if r.Dst == nil {
		return r.MPLSDst == nil
	}
	ones, _ := r.Dst.Mask.Size()
	return ones == 0 && r.Dst.IP.IsUnspecified()
}

func (s *linkWatchState) emitReadings() {
	if len(s.readings) > 0 {
		s.emit(s.readings)
	}
}
