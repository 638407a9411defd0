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

// Claim puts an address on this host for an owner, under the host's lease, and returns a
// description of it. The address stays until Retain drops the owner or the lease ends.
func (k *Keeper) Claim(o Owner, a netip.Prefix) (said string, err error) {
	k.work.Lock()
	defer k.work.Unlock()
	return k.claim(o, a)
}

func (k *Keeper) claim(o Owner, a netip.Prefix) (said string, err error) {
	h, err := k.take(o, a)
	k.forget(o, a.Addr()) // after a failure too, so that another host can get the lease
	ring(k.news)          // after a success too: an earlier failure may have stopped the renewals
	if err != nil {
		return "", err
	}
	return Held{h.Address, h.Device, h.Token, true}.String(), nil
}

// forget drops a pending claim.
func (k *Keeper) forget(o Owner, addr netip.Addr) {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	if k.state.pending[addr][o] != nil {
		delete(k.state.pending[addr], o)
		ring(k.news)
	}
}

// device returns the interface for an owner's address. A rule needs the consent of the host's
// configuration. The ingress also takes the interface that is in the address's network.
func (k *Keeper) device(o Owner, a netip.Prefix) (string, error) {
	device, err := k.cfg.Device(a.Addr())
	if err != nil && o == ingressOwner {
		return k.network.nearest(a, k.state.has)
	}
	return device, err
}

// obstacle returns why an owner cannot have an address on this host, or nil.
func (k *Keeper) obstacle(o Owner, a netip.Prefix) error {
	device, err := k.device(o, a)
	if err != nil {
		return err
	}
	k.state.mu.Lock()
	denied, held := k.state.denied, k.state.held[a.Addr()] != nil
	k.state.mu.Unlock()
	if denied != nil || held {
		return denied
	}
	return k.network.free(device, a, k.state.has)
}

func (k *Keeper) take(o Owner, a netip.Prefix) (*holding, error) {
	if may, _, why := k.May(o, a.Addr()); !may {
		return nil, fmt.Errorf("claim %s: its lease is not held: %s", a, why)
	}
	k.state.mu.Lock()
	l, h := k.state.leases[a.Addr()], k.state.held[a.Addr()]
	k.state.mu.Unlock()
	if h != nil && h.Token == l.Token {
		return h, k.share(h, o, a)
	}
	if h != nil { // under another lease, which is over
		if err := k.end(h); err != nil {
			return nil, err
		}
	}
	device, err := k.device(o, a)
	if err == nil {
		err = k.network.free(device, a, k.state.has)
	}
	if err != nil {
		return nil, err
	}
	h = &holding{Address: a, Device: device, Token: l.Token, Boot: l.Boot, Owners: []Owner{o}}
	_, h.off = k.cfg.Clock()
	k.state.mu.Lock()
	k.state.held[a.Addr()] = h
	k.state.mu.Unlock()
	if err := k.state.save(); err != nil { // before the kernel is changed
		k.state.mu.Lock()
		delete(k.state.held, a.Addr())
		k.state.mu.Unlock()
		return nil, err
	}
	if err := k.refresh(h); err != nil {
		if errors.Is(err, fs.ErrPermission) { // permanent: leave the lease to another host
			k.state.mu.Lock()
			k.state.denied = err
			k.state.mu.Unlock()
		}
		return nil, errors.Join(err, k.end(h))
	}
	return h, nil
}

// share adds an owner to an address that this host has.
func (k *Keeper) share(h *holding, o Owner, a netip.Prefix) error {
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
		return k.refresh(h)
	}
	return nil
}

// refresh makes the kernel keep an address until just before its lease ends, and
// announces the address if it is new. It is called with work held.
func (k *Keeper) refresh(h *holding) error {
	addr := h.Address.Addr()
	there := h.on // unless the kernel says otherwise
	if all, err := k.network.list(); err == nil {
		there = slices.Contains(all, vip.Present{Device: h.Device, Address: h.Address})
	}
	k.state.mu.Lock()
	until := k.state.until[addr]
	k.state.mu.Unlock()
	ok, err := k.network.put(h, until)
	if err != nil {
		if !there {
			h.missing = err
			ring(k.bell)
		}
		return err
	}
	if h.missing = nil; !ok {
		k.takeOff(h)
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
		ring(k.bell)
	}
	return nil
}

// takeOff removes an address for now.
func (k *Keeper) takeOff(h *holding) {
	if err := k.cfg.Kernel.Remove(h.Device, h.Address); err != nil {
		k.log.Error("cannot remove an address; the kernel will expire it", "address", h.Address, "error", err)
	}
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	h.on, h.off = false, now
	k.state.mu.Unlock()
}

// end removes an address for good. Until that is done its lease is not given back.
func (k *Keeper) end(h *holding) error {
	if err := k.cfg.Kernel.Remove(h.Device, h.Address); err != nil && !k.network.absent(h) {
		k.state.mu.Lock()
		h.ending = true
		k.state.mu.Unlock()
		return err
	}
	k.state.mu.Lock()
	delete(k.state.held, h.Address.Addr())
	k.state.mu.Unlock()
	ring(k.news)
	k.log.Info("this host has given up a claimed address", "address", h.Address, "device", h.Device, "token", h.Token)
	return k.state.save()
}

// Extend records a renewed lease's expiry, on the boot clock.
func (k *Keeper) Extend(address string, token uint64, until time.Duration) error {
	addr, err := netip.ParseAddr(address)
	if err != nil {
		return err
	}
	k.work.Lock()
	defer k.work.Unlock()
	k.state.mu.Lock()
	l, ok := k.state.good(addr)
	if !ok || l.Token != token || until <= k.state.until[addr] {
		k.state.mu.Unlock()
		return nil // a late renewal, or one of another lease
	}
	k.state.until[addr] = until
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
		return k.refresh(h)
	}
	for _, o := range waiting {
		if o == ingressOwner {
			ring(k.bell)
		} else {
			k.cfg.Leased(o)
		}
	}
	return nil
}

// Fence takes all addresses off and forgets the expiry of their leases. It is called
// after a pause of the host, in which the leases may have moved. An address returns when
// its lease is renewed.
func (k *Keeper) Fence() {
	k.work.Lock()
	defer k.work.Unlock()
	k.state.mu.Lock()
	clear(k.state.until)
	k.state.mu.Unlock()
	for _, h := range k.state.all() {
		k.takeOff(h)
	}
}

// Retain drops the rules for which has returns false, with their pending claims, and
// removes the addresses that have no owner left. has must not block.
func (k *Keeper) Retain(has func(Owner) bool) {
	k.work.Lock()
	defer k.work.Unlock()
	k.retain(func(o Owner, _ netip.Prefix) bool { return o == ingressOwner || has(o) })
}

func (k *Keeper) retain(has func(Owner, netip.Prefix) bool) {
	k.state.mu.Lock()
	for _, of := range k.state.pending {
		maps.DeleteFunc(of, func(o Owner, w *pendingClaim) bool { return !has(o, w.address) })
	}
	k.state.mu.Unlock()
	for _, h := range k.state.all() {
		left := slices.DeleteFunc(slices.Clone(h.Owners), func(o Owner) bool { return !has(o, h.Address) })
		switch {
		case len(left) == len(h.Owners):
			continue
		case len(left) == 0:
			k.drop(h)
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

func (k *Keeper) drop(h *holding) {
	if err := k.end(h); err != nil {
		k.log.Error("cannot release an address", "address", h.Address, "error", err)
	}
}
