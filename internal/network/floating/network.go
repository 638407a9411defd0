package floating

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
)

// announceAfter lists the delays after which a new address is announced on the local network. The announcement is repeated
// because a frame may be lost, and a switch may need time to learn.
var announceAfter = [...]time.Duration{0, 100 * time.Millisecond, 300 * time.Millisecond, 700 * time.Millisecond, 1200 * time.Millisecond}

// putMargin is the time allowed for the system call that sets an address's lifetime. It is subtracted from each lifetime.
const putMargin = 250 * time.Millisecond

// errList means that listing the host's addresses failed. It implies nothing about any address.
var errList = errors.New("the addresses of this host are not known")

// errAlreadyAssigned means that the host already has the address, and ganglion did not add it.
var errAlreadyAssigned = errors.New("this host has it already by itself")

// network checks, adds and announces addresses on the host's interfaces. It knows no
// leases and takes no lock.
type network struct {
	kernel Kernel
	clock  func() (boot string, up time.Duration)
	log    *slog.Logger
}

// listAddrs returns the IP addresses of this host. It retries once, so that a transient kernel error does not fail the
// takeover of an address.
func (n *network) listAddrs() (all []vip.InterfaceAddress, err error) {
	for range 2 {
		if all, err = n.kernel.List(); err == nil {
			return all, nil
		}
	}
	return nil, fmt.Errorf("%w: %w", errList, err)
}

// checkAddressAssignable returns an error if a floating address cannot safely be added to an interface. The host must not
// have the address already. An IPv4 address also must not become the primary address of its subnet, because removing a
// primary address removes the secondary ones too. The isFloating callback identifies the addresses that ganglion has added.
func (n *network) checkAddressAssignable(device string, a netip.Prefix, isFloating func(netip.Addr) bool) error {
	all, err := n.listAddrs()
	if err != nil {
		return fmt.Errorf("claim %s: %w", a, err)
	}
	isSecondary := !a.Addr().Is4() || a.Bits() == a.Addr().BitLen()
	for _, p := range all {
		if p.Address.Addr() == a.Addr() {
			return fmt.Errorf("claim %s: %w, on %s, and it is left alone", a, errAlreadyAssigned, p.Device)
		}
		isSecondary = isSecondary || p.Device == device && p.Address.Masked() == a.Masked() && !isFloating(p.Address.Addr())
	}
	if !isSecondary {
		return fmt.Errorf("claim %s: %s has no address of its own in %s; give it one, or claim %s/32", a, device, a.Masked(), a.Addr())
	}
	return nil
}

// findDevice picks the interface for a floating address: one that has a regular, non-floating address in an overlapping
// subnet. It prefers an exact match of the subnet.
func (n *network) findDevice(a netip.Prefix, isFloating func(netip.Addr) bool) (device string, err error) {
	all, err := n.listAddrs()
	if err != nil {
		return "", fmt.Errorf("claim %s: %w", a, err)
	}
	for _, p := range all {
		switch {
		case isFloating(p.Address.Addr()) || !p.Address.Overlaps(a):
		case p.Address.Masked() == a.Masked():
			return p.Device, nil
		case device == "":
			device = p.Device
		}
	}
	if device == "" {
		return "", fmt.Errorf("claim %s: no interface has an address in %s; give one such an address, or leave this host out of the hosts of the ingress",
			a, a.Masked())
	}
	return device, nil
}

// removeIfPrimary removes a floating address that has taken the place of the host's own as the primary address. The host
// would otherwise send from it. When the caller adds it again, it is a secondary address.
func (n *network) removeIfPrimary(h *heldAddress, isFloating func(netip.Addr) bool) {
	all, _ := n.listAddrs() // after a failure, the next renewal looks again
	secondaries := vip.InterfaceAddress{Device: h.Device, Address: h.Address}.Secondaries(all)
	if !slices.ContainsFunc(secondaries, func(p vip.InterfaceAddress) bool { return !isFloating(p.Address.Addr()) }) {
		return
	}
	if err := n.kernel.Remove(h.Device, h.Address); err != nil {
		n.log.Warn("a claimed address stays the primary one, so this host sends from it", "address", h.Address, "error", err)
	}
}

// isAbsent reports whether the kernel says that an address is not on this host.
func (n *network) isAbsent(h *heldAddress) bool {
	all, err := n.listAddrs()
	return err == nil && !slices.ContainsFunc(all, func(p vip.InterfaceAddress) bool { return p.Address.Addr() == h.Address.Addr() })
}

// addAddressWithLifetime adds an address to its interface, with a kernel lifetime that ends before leaseExpiry. It returns
// false if too little of the lease is left. The lifetime counts from the system call, so a stall before that call would let
// the address outlive the lease. After a stall, the lifetime is therefore set again.
func (n *network) addAddressWithLifetime(h *heldAddress, leaseExpiry time.Duration) (bool, error) {
	for range 3 {
		_, now := n.clock()
		life := vip.SafeAddressLifetime(leaseExpiry - now - putMargin)
		if life == 0 {
			break
		}
		if err := n.kernel.Put(h.Device, h.Address, life); err != nil {
			return false, err
		}
		if _, after := n.clock(); after-now <= putMargin {
			return true, nil
		}
	}
	return false, nil
}

// announce sends those announcements of a new address on the local network that are now due. It returns the time until the
// next announcement, or 0 after the last.
func (n *network) announce(h *heldAddress, now time.Duration) time.Duration {
	for ; h.announced < len(announceAfter); h.announced++ {
		if at := h.addedAt + announceAfter[h.announced]; at > now {
			return at - now
		}
		if err := n.kernel.Announce(h.Device, h.Address.Addr()); err != nil {
			n.log.Warn("cannot announce an address; neighbours may keep using its old host", "address", h.Address, "error", err)
		}
	}
	return 0
}
