//go:build linux

package netns

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/flows"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// copyLink is the name of the veth in a copy.
const copyLink = "eth0"

// hostMAC is the fixed MAC address of the host's end of every veth. If the kernel picked a random address, udev would change
// it a moment later, and the copy's ARP cache could keep the old one.
var hostMAC = net.HardwareAddr{2, 0, 0, 0, 0, 1}

// LinkName returns the name of the host's end of a copy's veth, given the copy's IPv4 address. For example, 10.1.2.7 gives
// "gln7".
func LinkName(addr netip.Addr) string { return LinkPrefix + strconv.Itoa(int(addr.As4()[3])) }

// errNameTaken is returned by createNetwork if an interface that this Manager has not made already has the veth's name.
var errNameTaken = errors.New("another link has the name")

// createNetwork makes the namespace of n, mounts it at its path, and adds the veth. After an error, the caller removes n.
func createNetwork(n workload.Net, subnet Subnet, shareWithSystemd bool) error {
	var ns *os.File
	defer func() { ns.Close() }()
	err := runOnOwnThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return os.NewSyscallError("make a network namespace", err)
		}
		if ns, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		return setUpLoopback()
	})
	if err != nil {
		return err
	}

	if err := pinNamespace(ns, n, shareWithSystemd); err != nil || !n.Addr.IsValid() {
		return err
	}
	if err := addVeth(n, ns, subnet); err != nil {
		return err
	}
	if err := RunInNamespace(n, func() error { return configureCopyInterface(n.Addr, subnet.gateway()) }); err != nil {
		return err
	}
	return RedirectDNS(int(ns.Fd()), n.Addr, subnet.gateway())
}

// setUpLoopback sets the sysctls of a new network namespace and brings its loopback up. It must run in that namespace.
func setUpLoopback() error {
	for _, s := range [][2]string{
		{"ipv4/ip_unprivileged_port_start", "0"},
		{"ipv4/ping_group_range", "0 2147483647"},
		{"ipv6/conf/default/disable_ipv6", "1"}, // disables IPv6 on the veth; loopback keeps ::1
	} {
		// If the host is itself a container, these sysctls may be read-only, or some gids of ping_group_range may not exist.
		if err := SetSysctl(s[0], s[1]); err != nil && !errors.Is(err, unix.EROFS) && !errors.Is(err, unix.EINVAL) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}); err != nil {
		return fmt.Errorf("bring loopback up: %w", err)
	}
	return nil
}

// addVeth connects the namespace ns to the host with a veth pair. The host's end gets the namespace's path as its alias,
// which identifies its owner.
func addVeth(n workload.Net, ns *os.File, subnet Subnet) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.HardwareAddr, attrs.MTU, attrs.Group = LinkName(n.Addr), hostMAC, MaxMTU, subnet.Group
	attrs.NumTxQueues, attrs.NumRxQueues = 1, 1
	link := netlink.NewVeth(attrs)
	link.PeerName, link.PeerNamespace = copyLink, netlink.NsFd(ns.Fd())
	switch err := netlink.LinkAdd(link); {
	case errors.Is(err, unix.EEXIST):
		return errNameTaken
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("add link %s: %w; load the kernel module veth", attrs.Name, err)
	case err != nil:
		return fmt.Errorf("add link %s: %w", attrs.Name, err)
	}

	if err := errors.Join(netlink.LinkSetAlias(link, n.Namespace), SetLinkSysctls(attrs.Name)); err != nil {
		return fmt.Errorf("set up link %s: %w", attrs.Name, err)
	}
	if err := errors.Join(netlink.LinkSetUp(link),
		netlink.AddrAdd(link, &netlink.Addr{IPNet: hostPrefix(subnet.gateway()), Peer: hostPrefix(n.Addr)})); err != nil {
		return fmt.Errorf("set up link %s: %w", attrs.Name, err)
	}
	return nil
}

// configureCopyInterface gives a copy's end of the veth its address and the default route. It must run in the copy's namespace.
func configureCopyInterface(addr, gateway netip.Addr) error {
	link, err := netlink.LinkByName(copyLink)
	if err == nil {
		err = errors.Join(
			netlink.AddrAdd(link, &netlink.Addr{IPNet: hostPrefix(addr)}),
			netlink.LinkSetUp(link),
			netlink.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: gateway.AsSlice(), Flags: int(netlink.FLAG_ONLINK)}),
		)
	}
	if err != nil {
		return fmt.Errorf("set up %s: %w", copyLink, err)
	}
	return nil
}

func hostPrefix(addr netip.Addr) *net.IPNet {
	return &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(32, 32)}
}

// hostVethOf returns the veth of n on the host, or nil if it has none.
func hostVethOf(n workload.Net) (netlink.Link, error) {
	if !n.Addr.IsValid() {
		return nil, nil
	}
	link, err := netlink.LinkByName(LinkName(n.Addr))
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing || err == nil && link.Attrs().Alias != n.Namespace {
		return nil, nil
	}
	return link, err
}

// deleteNetworks deletes the veths, the connection tracking entries and the namespace mounts of networks. The mounts go
// last, so that after a crash the next agent finds them and finishes the work.
//
// Veths are deleted explicitly, because an open socket can keep a namespace and its veth alive. The lookup misses a veth
// whose creation was interrupted. That is harmless: its namespace never had a socket, so the veth vanishes with it.
func deleteNetworks(list []workload.Net, sharedWithSystemd bool) error {
	var errs []error
	var addrs []netip.Addr
	for _, n := range list {
		link, err := hostVethOf(n)
		if link != nil {
			if err = netlink.LinkDel(link); errors.Is(err, unix.ENODEV) {
				err = nil
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("delete link %s: %w", LinkName(n.Addr), err))
		}
		if n.Addr.IsValid() {
			addrs = append(addrs, n.Addr)
		}
	}

	if len(addrs) > 0 {
		ofCopies := func(f flows.Flow) bool {
			return slices.Contains(addrs, f.Client.Addr()) || slices.Contains(addrs, f.Server.Addr())
		}
		if err := flows.Delete(unix.AF_INET, ofCopies, nil); err != nil {
			errs = append(errs, fmt.Errorf("delete the conntrack entries of copies: %w", err))
		}
	}

	for _, n := range list {
		errs = append(errs, unpinNamespace(n, sharedWithSystemd))
	}
	return errors.Join(errs...)
}
