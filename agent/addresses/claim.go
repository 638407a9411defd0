package addresses

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/workload/vip"
)

// Claim adds a floating IP address to one of this host's interfaces on behalf of a rule, and returns a description for
// users. The host must hold the address's lease. The address stays until the lease ends or Keeper.Retain removes the claim.
func (k *Keeper) Claim(o Owner, a netip.Prefix) (said string, err error) {
	k.work.Lock()
	defer k.work.Unlock()
	return k.claim(o, a)
}

func (k *Keeper) claim(o Owner, a netip.Prefix) (said string, err error) {
	h, err := k.acquire(o, a)
	k.dropPendingClaim(o, a.Addr()) // drop the request even if the claim failed, so that another host can get the lease
	trySignal(k.changed)            // signal even on success: an earlier failure may have stopped the lease renewals
	if err != nil {
		return "", err
	}
	return Held{h.Address, h.Device, h.Token, true}.String(), nil
}

// dropPendingClaim withdraws a request for an address that is still waiting for its lease.
func (k *Keeper) dropPendingClaim(o Owner, addr netip.Addr) {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	if k.state.pending[addr][o] != nil {
		delete(k.state.pending[addr], o)
		trySignal(k.changed)
	}
}

// deviceFor returns the network interface to which a floating address should be added, according to the host's
// configuration. An address that the configuration does not cover is an error, except for the ingress's address. That one
// goes on the interface that is in the same subnet.
func (k *Keeper) deviceFor(o Owner, a netip.Prefix) (string, error) {
	device, err := k.cfg.Device(a.Addr())
	if err != nil && o == ingressOwner {
		return k.network.findDevice(a, k.state.has)
	}
	return device, err
}

// checkClaimable returns an error if the given rule, or the ingress, cannot add this floating address to this host.
func (k *Keeper) checkClaimable(o Owner, a netip.Prefix) error {
	device, err := k.deviceFor(o, a)
	if err != nil {
		return err
	}
	k.state.mu.Lock()
	denied, held := k.state.denied, k.state.held[a.Addr()] != nil
	k.state.mu.Unlock()
	if denied != nil || held {
		return denied
	}
	return k.network.checkAddressAssignable(device, a, k.state.has)
}

func (k *Keeper) acquire(o Owner, a netip.Prefix) (*heldAddress, error) {
	if may, _, why := k.May(o, a.Addr()); !may {
		return nil, fmt.Errorf("claim %s: its lease is not held: %s", a, why)
	}

	k.state.mu.Lock()
	l, h := k.state.leases[a.Addr()], k.state.held[a.Addr()]
	k.state.mu.Unlock()
	if h != nil && h.Token == l.Token {
		return h, k.addOwner(h, o, a)
	}
	if h != nil { // held under an earlier lease, which is over
		if err := k.release(h); err != nil {
			return nil, err
		}
	}

	device, err := k.deviceFor(o, a)
	if err == nil {
		err = k.network.checkAddressAssignable(device, a, k.state.has)
	}
	if err != nil {
		return nil, err
	}

	h = &heldAddress{Address: a, Device: device, Token: l.Token, Boot: l.Boot, Owners: []Owner{o}}
	_, h.off = k.cfg.Clock()
	k.state.mu.Lock()
	k.state.held[a.Addr()] = h
	k.state.mu.Unlock()
	if err := k.state.save(); err != nil { // save the claim before the kernel is changed
		k.state.mu.Lock()
		delete(k.state.held, a.Addr())
		k.state.mu.Unlock()
		return nil, err
	}

	if err := k.refreshAddressLifetime(h); err != nil {
		if errors.Is(err, fs.ErrPermission) { // a permission error is permanent, so leave the lease to another host
			k.state.mu.Lock()
			k.state.denied = err
			k.state.mu.Unlock()
		}
		return nil, errors.Join(err, k.release(h))
	}
	return h, nil
}

// addOwner adds an owner to an address that this host already holds.
func (k *Keeper) addOwner(h *heldAddress, o Owner, a netip.Prefix) error {
	if h.Address != a {
		return fmt.Errorf("claim %s: this host has it as %s by reflex %s; write both alike", a, h.Address, h.Owners[0].Rule)
	}
	if !slices.Contains(h.Owners, o) {
		k.state.mu.Lock()
		h.Owners = append(slices.Clone(h.Owners), o)
		k.state.mu.Unlock()
		if err := k.state.save(); err != nil {
			return err
		}
	}
	if !h.on {
		return k.refreshAddressLifetime(h)
	}
	return nil
}

// refreshAddressLifetime sets the address's lifetime in the kernel to end just before its lease does, and announces the
// address if it is new on the interface. The caller holds ioMu.
func (k *Keeper) refreshAddressLifetime(h *heldAddress) error {
	addr := h.Address.Addr()
	there := h.on // fall back on the last known state if the kernel's addresses cannot be listed
	if all, err := k.network.listAddrs(); err == nil {
		there = slices.Contains(all, vip.Present{Device: h.Device, Address: h.Address})
	}

	k.state.mu.Lock()
	until := k.state.expiry[addr]
	k.state.mu.Unlock()
	ok, err := k.network.addAddressWithLifetime(h, until)
	if err != nil {
		if !there {
			h.missing = err
			trySignal(k.stepDue)
		}
		return err
	}
	if h.missing = nil; !ok {
		k.takeOffInterface(h)
		return fmt.Errorf("%s on %s: the remaining lease is too short", h.Address, h.Device)
	}

	k.state.mu.Lock()
	h.on, h.off = true, 0
	k.state.mu.Unlock()
	if !there {
		_, now := k.cfg.Clock()
		h.since, h.announced = now, 0
		k.log.Info("this host has claimed an address", "address", h.Address, "device", h.Device, "token", h.Token, "for", h.Owners[0].Rule)
		k.network.announce(h, now)
		trySignal(k.stepDue)
	}
	return nil
}

// takeOffInterface removes an address from its interface but keeps the claim, so that the address returns when its lease is renewed.
func (k *Keeper) takeOffInterface(h *heldAddress) {
	if err := k.cfg.Kernel.Remove(h.Device, h.Address); err != nil {
		k.log.Error("cannot remove an address; the kernel will expire it", "address", h.Address, "error", err)
	}
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	h.on, h.off = false, now
	k.state.mu.Unlock()
}

// release removes an address permanently. Its lease is not given back until the removal has succeeded.
func (k *Keeper) release(h *heldAddress) error {
	if err := k.cfg.Kernel.Remove(h.Device, h.Address); err != nil && !k.network.isAbsent(h) {
		k.state.mu.Lock()
		h.ending = true
		k.state.mu.Unlock()
		return err
	}
	k.state.mu.Lock()
	delete(k.state.held, h.Address.Addr())
	k.state.mu.Unlock()
	trySignal(k.changed)
	k.log.Info("this host has given up a claimed address", "address", h.Address, "device", h.Device, "token", h.Token)
	return k.state.save()
}

// Extend records the new expiry of a renewed lease, on the boot clock. It extends the address's lifetime in the kernel, or
// notifies the owners that wait for the lease.
func (k *Keeper) Extend(address string, token uint64, until time.Duration) error {
	addr, err := netip.ParseAddr(address)
	if err != nil {
		return err
	}

	k.work.Lock()
	defer k.work.Unlock()
	k.state.mu.Lock()
	l, ok := k.state.usableLease(addr)
	if !ok || l.Token != token || until <= k.state.expiry[addr] {
		k.state.mu.Unlock()
		return nil // ignore an outdated renewal, or a renewal of another lease
	}
	k.state.expiry[addr] = until
	h := k.state.held[addr]
	var waiting []Owner
	for o := range k.state.pending[addr] {
		waiting = append(waiting, o)
	}
	k.state.mu.Unlock()

	if h != nil && h.Token == token {
		if h.ending {
			return nil
		}
		return k.refreshAddressLifetime(h)
	}
	for _, o := range waiting {
		if o == ingressOwner {
			trySignal(k.stepDue)
		} else {
			k.cfg.Leased(o)
		}
	}
	return nil
}

// Fence removes all addresses from their interfaces and forgets the expiry of their leases. It is called after a pause of
// the host, during which the leases may have moved to other hosts. An address returns when its lease is renewed.
func (k *Keeper) Fence() {
	k.work.Lock()
	defer k.work.Unlock()
	k.state.mu.Lock()
	clear(k.state.expiry)
	k.state.mu.Unlock()
	for _, h := range k.state.allHeld() {
		k.takeOffInterface(h)
	}
}

// Retain drops the address claims of every rule for which the callback returns false, including claims that still wait for a
// lease. An address that nothing claims any more is removed from the host. The callback must not block.
func (k *Keeper) Retain(has func(Owner) bool) {
	k.work.Lock()
	defer k.work.Unlock()
	k.retainMatchingClaims(func(o Owner, _ netip.Prefix) bool { return o == ingressOwner || has(o) })
}

func (k *Keeper) retainMatchingClaims(has func(Owner, netip.Prefix) bool) {
	k.state.mu.Lock()
	for _, of := range k.state.pending {
		maps.DeleteFunc(of, func(o Owner, w *pendingClaim) bool { return !has(o, w.address) })
	}
	k.state.mu.Unlock()

	for _, h := range k.state.allHeld() {
		left := slices.DeleteFunc(slices.Clone(h.Owners), func(o Owner) bool { return !has(o, h.Address) })
		switch {
		case len(left) == len(h.Owners):
			continue
		case len(left) == 0:
			k.releaseAndLogError(h)
			continue
		}
		k.state.mu.Lock()
		h.Owners = left
		k.state.mu.Unlock()
		if err := k.state.save(); err != nil {
			k.log.Warn("cannot save the owners of an address", "address", h.Address, "error", err)
		}
	}
}

func (k *Keeper) releaseAndLogError(h *heldAddress) {
	if err := k.release(h); err != nil {
		k.log.Error("cannot release an address", "address", h.Address, "error", err)
	}
}
