package resolver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/godbus/dbus/v5"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// LinkName is the dummy interface to which systemd-resolved ties the mesh's zone. It carries no traffic. It is needed
// because a global DNS server would get every query of the host, and resolved accepts no server for lo.
const LinkName = "ganglion0"

const (
	resolvedName    = "org.freedesktop.resolve1"
	resolvedPath    = "/org/freedesktop/resolve1"
	resolvedManager = resolvedName + ".Manager."
	resolvedSocket  = "/run/systemd/resolve/io.systemd.Resolve" // made anew at each start of resolved
	resolvedTimeout = 5 * time.Second
	maxDomains      = 32 // limit on domains per interface in older releases of systemd-resolved
)

// SystemdResolved configures systemd-resolved to send the queries for the mesh's zone, and no others, to Addr. It is not safe for
// concurrent use.
type SystemdResolved struct {
	domains []string   // the DNS domains that were last passed to systemd-resolved
	addr    netip.Addr // the address of the dummy interface LinkName
	started time.Time  // start time of the resolved process that was last configured
	link    int        // index of the dummy interface; 0 if systemd-resolved is in another network namespace
}

// RegisterZone makes systemd-resolved send queries for the mesh's zones to the agent's DNS server, and reports whether
// systemd-resolved is running. The setting is attached to a dummy interface. That interface is assigned the given address,
// because the daemon ignores interfaces without one. The daemon is contacted only after a change or after its restart.
func (r *SystemdResolved) RegisterZone(ctx context.Context, zone Zone, interfaceAddr netip.Addr) (daemonRunning bool, err error) {
	socket, err := os.Stat(resolvedSocket)
	if err != nil {
		return false, nil //nolint:nilerr // the host has no resolved
	}

	domains := append([]string{zone.Name}, zone.ReverseZones()...)
	domains = domains[:min(len(domains), maxDomains)]
	if socket.ModTime().Equal(r.started) && interfaceAddr == r.addr && slices.Equal(domains, r.domains) && (r.link == 0 || r.link == linkIndex()) {
		return r.link != 0, nil
	}

	ctx, cancel := context.WithTimeout(ctx, resolvedTimeout)
	defer cancel()
	link, err := configureResolved(ctx, domains, interfaceAddr)
	if errors.Is(err, errNoResolved) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("give zone %s to systemd-resolved: %w", zone.Name, err)
	}
	*r = SystemdResolved{domains: domains, addr: interfaceAddr, started: socket.ModTime(), link: link}
	return link != 0, nil
}

// Remove deletes the dummy interface, even if an earlier agent created it. systemd-resolved then forgets the mesh's zone.
func (r *SystemdResolved) Remove() error {
	*r = SystemdResolved{}
	if index := linkIndex(); index != 0 {
		if err := netlink.LinkDel(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}); err != nil {
			return fmt.Errorf("remove interface %s: %w", LinkName, err)
		}
	}
	return nil
}

func linkIndex() int {
	if link, err := netlink.LinkByName(LinkName); err == nil {
		return link.Attrs().Index
	}
	return 0
}

// errNoResolved means that systemd-resolved has stopped, or is still starting.
var errNoResolved = errors.New("systemd-resolved does not run")

// configureResolved tells systemd-resolved over D-Bus to route domains to Addr. It returns the index of the interface
// LinkName, or 0 if resolved serves another network namespace.
func configureResolved(ctx context.Context, domains []string, addr netip.Addr) (int, error) {
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return 0, err
	}
	defer bus.Close()
	var pid uint32
	if bus.BusObject().CallWithContext(ctx, "org.freedesktop.DBus.GetConnectionUnixProcessID", 0, resolvedName).Store(&pid) != nil {
		return 0, errNoResolved
	}
	if !isInOwnNetNamespace(pid) { // in another network namespace, our interface index would name a different interface
		return 0, nil
	}

	link, err := addLink(addr)
	if err != nil {
		return 0, fmt.Errorf("add interface %s: %w", LinkName, err)
	}
	type server struct {
		Family int32
		IP     []byte
		Port   uint16
		Name   string
	}
	type domain struct {
		Name        string
		RoutingOnly bool
	}
	var routed []domain
	for _, name := range domains {
		routed = append(routed, domain{name, true})
	}

	at := netip.MustParseAddrPort(Addr)
	for _, call := range []struct {
		method string
		value  any
	}{ // set the DNS server last, so that it never gets queries for other domains
		{"SetLinkDomains", routed}, {"SetLinkDefaultRoute", false}, {"SetLinkLLMNR", "no"}, {"SetLinkDNSSEC", "no"}, {"SetLinkDNSOverTLS", "no"},
		{"SetLinkDNSEx", []server{{unix.AF_INET, at.Addr().AsSlice(), at.Port(), ""}}},
	} {
		if err := bus.Object(resolvedName, resolvedPath).CallWithContext(ctx, resolvedManager+call.method, 0, int32(link), call.value).Err; err != nil {
			return 0, fmt.Errorf("%s: %w", call.method, err)
		}
	}
	return link, nil
}

// isInOwnNetNamespace reports whether a process runs in this network namespace.
func isInOwnNetNamespace(pid uint32) bool {
	own, ownErr := os.Stat("/proc/self/ns/net")
	other, otherErr := os.Stat(fmt.Sprintf("/proc/%d/ns/net", pid))
	return ownErr == nil && otherErr == nil && os.SameFile(own, other)
}

// addLink creates the interface LinkName with addr as its only IPv4 address. If the kernel has no dummy interfaces, it uses
// an ifb interface instead.
func addLink(addr netip.Addr) (int, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = LinkName
	if linkIndex() == 0 {
		if err := netlink.LinkAdd(&netlink.Dummy{LinkAttrs: attrs}); err != nil && netlink.LinkAdd(&netlink.Ifb{LinkAttrs: attrs}) != nil {
			return 0, err
		}
	}
	link, err := netlink.LinkByName(LinkName)
	if err != nil {
		return 0, err
	}

	wanted := &netlink.Addr{IPNet: &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(32, 32)}}
	old, _ := netlink.AddrList(link, netlink.FAMILY_V4)
	errs := []error{netlink.LinkSetUp(link), netlink.AddrReplace(link, wanted)}
	for _, a := range old {
		if !a.IP.Equal(wanted.IP) {
			errs = append(errs, netlink.AddrDel(link, &a))
		}
	}
	return link.Attrs().Index, errors.Join(errs...)
}
