package floating

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
)

// Claim adds a floating IP address to one of this host's interfaces on behalf of a rule, and returns a description for
// users. The host must hold the address's lease. The address stays until the lease ends or Manager.RetainClaims removes the claim.
func (m *Manager) Claim(o Owner, address netip.Prefix) (description string, err error) {
	m.ioMu.Lock()
	defer m.ioMu.Unlock()
	return m.claim(o, address)
}

func (m *Manager) claim(o Owner, address netip.Prefix) (description string, err error) {
	h, err := m.acquire(o, address)
	m.dropPendingClaim(o, address.Addr()) // drop the request even if the claim failed, so that another host can get the lease
	trySignal(m.changed)                  // signal even on success: an earlier failure may have stopped the lease renewals
	if err != nil {
		return "", err
	}
	return ClaimedAddress{h.Address, h.Device, h.Token, true}.String(), nil
}

// dropPendingClaim withdraws a request for an address that is still waiting for its lease.
func (m *Manager) dropPendingClaim(o Owner, addr netip.Addr) {
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	if m.state.pending[addr][o] != nil {
		delete(m.state.pending[addr], o)
		trySignal(m.changed)
	}
}

// deviceFor returns the network interface to which a floating address should be added, according to the host's
// configuration. An address that the configuration does not cover is an error, except for the ingress's address. That one
// goes on the interface that is in the same subnet.
func (m *Manager) deviceFor(o Owner, a netip.Prefix) (string, error) {
	device, err := m.cfg.Device(a.Addr())
	if err != nil && o == ingressOwner {
		return m.network.findDevice(a, m.state.holdsAddress)
	}
	return device, err
}

// checkClaimable returns an error if the given rule, or the ingress, cannot add this floating address to this host.
func (m *Manager) checkClaimable(o Owner, a netip.Prefix) error {
	device, err := m.deviceFor(o, a)
	if err != nil {
		return err
	}
	m.state.mu.Lock()
	denied, held := m.state.permissionErr, m.state.held[a.Addr()] != nil
	m.state.mu.Unlock()
	if denied != nil || held {
		return denied
	}
	return m.network.checkAddressAssignable(device, a, m.state.holdsAddress)
}

func (m *Manager) acquire(o Owner, a netip.Prefix) (*heldAddress, error) {
	if leased, _, why := m.LeaseStatus(o, a.Addr()); !leased {
		return nil, fmt.Errorf("claim %s: its lease is not held: %s", a, why)
	}

	m.state.mu.Lock()
	l, h := m.state.leases[a.Addr()], m.state.held[a.Addr()]
	m.state.mu.Unlock()
	if h != nil && h.Token == l.Token {
		return h, m.addOwner(h, o, a)
	}
	if h != nil { // held under an earlier lease, which is over
		if err := m.release(h); err != nil {
			return nil, err
		}
	}

	device, err := m.deviceFor(o, a)
	if err == nil {
		err = m.network.checkAddressAssignable(device, a, m.state.holdsAddress)
	}
	if err != nil {
		return nil, err
	}

	h = &heldAddress{Address: a, Device: device, Token: l.Token, Boot: l.Boot, Owners: []Owner{o}}
	_, h.offSince = m.cfg.Clock()
	m.state.mu.Lock()
	m.state.held[a.Addr()] = h
	m.state.mu.Unlock()
	if err := m.state.save(); err != nil { // save the claim before the kernel is changed
		m.state.mu.Lock()
		delete(m.state.held, a.Addr())
		m.state.mu.Unlock()
		return nil, err
	}

	if err := m.refreshAddressLifetime(h); err != nil {
		if errors.Is(err, fs.ErrPermission) { // a permission error is permanent, so leave the lease to another host
			m.state.mu.Lock()
			m.state.permissionErr = err
			m.state.mu.Unlock()
		}
		return nil, errors.Join(err, m.release(h))
	}
	return h, nil
}

// addOwner adds an owner to an address that this host already holds.
func (m *Manager) addOwner(h *heldAddress, o Owner, a netip.Prefix) error {
	if h.Address != a {
		return fmt.Errorf("claim %s: this host has it as %s by reflex %s; write both alike", a, h.Address, h.Owners[0].Rule)
	}
	if !slices.Contains(h.Owners, o) {
		m.state.mu.Lock()
		h.Owners = append(slices.Clone(h.Owners), o)
		m.state.mu.Unlock()
		if err := m.state.save(); err != nil {
			return err
		}
	}
	if !h.onInterface {
		return m.refreshAddressLifetime(h)
	}
	return nil
}

// refreshAddressLifetime sets the address's lifetime in the kernel to end just before its lease does, and announces the
// address if it is new on the interface. The caller holds ioMu.
func (m *Manager) refreshAddressLifetime(h *heldAddress) error {
	addr := h.Address.Addr()
	present := h.onInterface // fall back on the last known state if the kernel's addresses cannot be listed
	if all, err := m.network.listAddrs(); err == nil {
		present = slices.Contains(all, vip.InterfaceAddress{Device: h.Device, Address: h.Address})
	}

	m.state.mu.Lock()
	until := m.state.expiry[addr]
	m.state.mu.Unlock()
	ok, err := m.network.addAddressWithLifetime(h, until)
	if err != nil {
		if !present {
			h.restoreErr = err
			trySignal(m.reconcileDue)
		}
		return err
	}
	if h.restoreErr = nil; !ok {
		m.takeOffInterface(h)
		return fmt.Errorf("%s on %s: the remaining lease is too short", h.Address, h.Device)
	}

	m.state.mu.Lock()
	h.onInterface, h.offSince = true, 0
	m.state.mu.Unlock()
	if !present {
		_, now := m.cfg.Clock()
		h.addedAt, h.announced = now, 0
		m.log.Info("this host has claimed an address", "address", h.Address, "device", h.Device, "token", h.Token, "for", h.Owners[0].Rule)
		m.network.announce(h, now)
		trySignal(m.reconcileDue)
	}
	return nil
}

// takeOffInterface removes an address from its interface but keeps the claim, so that the address returns when its lease is renewed.
func (m *Manager) takeOffInterface(h *heldAddress) {
	if err := m.cfg.Kernel.Remove(h.Device, h.Address); err != nil {
		m.log.Error("cannot remove an address; the kernel will expire it", "address", h.Address, "error", err)
	}
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	h.onInterface, h.offSince = false, now
	m.state.mu.Unlock()
}

// release removes an address permanently. Its lease is not given back until the removal has succeeded.
func (m *Manager) release(h *heldAddress) error {
	if err := m.cfg.Kernel.Remove(h.Device, h.Address); err != nil && !m.network.isAbsent(h) {
		m.state.mu.Lock()
		h.removalFailed = true
		m.state.mu.Unlock()
		return err
	}
	m.state.mu.Lock()
	delete(m.state.held, h.Address.Addr())
	m.state.mu.Unlock()
	trySignal(m.changed)
	m.log.Info("this host has given up a claimed address", "address", h.Address, "device", h.Device, "token", h.Token)
	return m.state.save()
}

// Extend records the new expiry of a renewed lease, on the boot clock. It extends the address's lifetime in the kernel, or
// notifies the owners that wait for the lease.
func (m *Manager) Extend(address string, token uint64, until time.Duration) error {
	addr, err := netip.ParseAddr(address)
	if err != nil {
		return err
	}

	m.ioMu.Lock()
	defer m.ioMu.Unlock()
	m.state.mu.Lock()
	l, ok := m.state.usableLease(addr)
	if !ok || l.Token != token || until <= m.state.expiry[addr] {
		m.state.mu.Unlock()
		return nil // ignore an outdated renewal, or a renewal of another lease
	}
	m.state.expiry[addr] = until
	h := m.state.held[addr]
	var waiting []Owner
	for o := range m.state.pending[addr] {
		waiting = append(waiting, o)
	}
	m.state.mu.Unlock()

	if h != nil && h.Token == token {
		if h.removalFailed {
			return nil
		}
		m.network.removeIfPrimary(h, m.state.holdsAddress)
		return m.refreshAddressLifetime(h)
	}
	for _, o := range waiting {
		if o == ingressOwner {
			trySignal(m.reconcileDue)
		} else {
			m.cfg.Leased(o)
		}
	}
	return nil
}

// RemoveAddressesUntilRenewed removes all addresses from their interfaces and forgets the expiry of their leases. It is called after a pause of
// the host, during which the leases may have moved to other hosts. An address returns when its lease is renewed.
func (m *Manager) RemoveAddressesUntilRenewed() {
	m.ioMu.Lock()
	defer m.ioMu.Unlock()
	m.state.mu.Lock()
	clear(m.state.expiry)
	m.state.mu.Unlock()
	for _, h := range m.state.allHeld() {
		m.takeOffInterface(h)
	}
}

// RetainClaims drops the address claims of every rule for which the callback returns false, including claims that still wait for a
// lease. An address that nothing claims any more is removed from the host. The callback must not block.
func (m *Manager) RetainClaims(keep func(Owner) bool) {
	m.ioMu.Lock()
	defer m.ioMu.Unlock()
	m.retainMatchingClaims(func(o Owner, _ netip.Prefix) bool { return o == ingressOwner || keep(o) })
}

func (m *Manager) retainMatchingClaims(keep func(Owner, netip.Prefix) bool) {
	m.state.mu.Lock()
	for _, byOwner := range m.state.pending {
		maps.DeleteFunc(byOwner, func(o Owner, w *pendingClaim) bool { return !keep(o, w.address) })
	}
	m.state.mu.Unlock()

	for _, h := range m.state.allHeld() {
		left := slices.DeleteFunc(slices.Clone(h.Owners), func(o Owner) bool { return !keep(o, h.Address) })
		switch {
		case len(left) == len(h.Owners):
			continue
		case len(left) == 0:
			m.releaseAndLogError(h)
			continue
		}
		m.state.mu.Lock()
		h.Owners = left
		m.state.mu.Unlock()
		if err := m.state.save(); err != nil {
			m.log.Warn("cannot save the owners of an address", "address", h.Address, "error", err)
		}
	}
}

func (m *Manager) releaseAndLogError(h *heldAddress) {
	if err := m.release(h); err != nil {
		m.log.Error("cannot release an address", "address", h.Address, "error", err)
	}
}
