package addresses

import (
	"errors"
	"net/netip"
	"slices"
	"time"
)

// LongestStep is the longest time between two calls of Step.
const LongestStep = 5 * time.Second

// How long an address that is leaving this host may stay for open requests, and how often that is checked.
const (
	lingerAtDrain    = 3 * time.Second
	lingerAtShutdown = 500 * time.Millisecond
	lingerPoll       = 20 * time.Millisecond
)

// Step releases, restores and announces addresses as needed. Call it again after the returned delay, or as soon as the
// channel from Keeper.Bell signals.
func (k *Keeper) Step() time.Duration {
	k.work.Lock()
	defer k.work.Unlock()
	wake, recheck := min(k.reconcileIngress(), k.checkPendingClaims()), k.recheck.Swap(false)
	for _, h := range k.state.allHeld() {
		if !k.reconcileAddress(h) || recheck && !k.restore(h) {
			continue
		}
		_, now := k.cfg.Clock()
		if next := k.network.announce(h, now); next > 0 {
			wake = min(wake, next)
		}
		if h.leaving != 0 {
			wake = min(wake, lingerPoll)
		}
		k.state.mu.Lock()
		if until := k.state.expiry[h.Address.Addr()]; h.on && until > now {
			wake = min(wake, until-now)
		}
		k.state.mu.Unlock()
	}
	return max(wake, time.Millisecond)
}

// reconcileAddress releases an address whose lease has ended or that must leave this host, and suspends one whose lease may
// have ended. It reports whether the address is still on the interface.
func (k *Keeper) reconcileAddress(h *heldAddress) bool {
	_, now := k.cfg.Clock()
	addr := h.Address.Addr()
	device, err := k.cfg.Device(addr)
	if err != nil && slices.Contains(h.Owners, ingressOwner) {
		device, err = h.Device, nil
	}
	k.state.mu.Lock()
	l, good := k.state.usableLease(addr)
	until, away, halted := k.state.expiry[addr], k.state.away, k.state.halted
	k.state.mu.Unlock()

	lingers, why := k.shouldWaitForOpenRequests(h, away, halted, now), ""
	switch {
	case h.ending:
		why = "it could not be removed before"
	case halted && !lingers:
		why = "this host or its agent shuts down"
	case away && !lingers:
		why = "this host is being emptied"
	case h.missing != nil:
		why = h.missing.Error()
	case err != nil:
		why = err.Error()
	case device != h.Device:
		why = "it is to be on " + device
	case !good || l.Token != h.Token:
		why = "its lease is over"
	case h.off > 0 && now-h.off > l.Hold:
		why = "its lease was not renewed in time"
	case h.on && h.off == 0 && now >= until:
		k.log.Warn("an address is taken off: its lease was not renewed in time", "address", h.Address, "device", h.Device)
		k.takeOffInterface(h)
		return false
	default:
		return h.on
	}

	k.log.Warn("an address is given up", "address", h.Address, "device", h.Device, "why", why)
	k.releaseAndLogError(h)
	for _, o := range h.Owners {
		if !h.ending && !away && err == nil {
			k.addCheckedPendingClaim(o, h.Address) // request the address again: a new lease may already have arrived
		}
		if o != ingressOwner {
			k.cfg.Lost(o)
		}
	}
	return false
}

// restore puts back a floating address that another program has removed, and returns false on failure. It does nothing while
// the interface lacks its regular address, because the floating address must not become the primary one.
func (k *Keeper) restore(h *heldAddress) bool {
	if h.off != 0 || k.network.checkAddressAssignable(h.Device, h.Address, k.state.has) != nil {
		return true
	}
	err := k.refreshAddressLifetime(h)
	if err != nil {
		k.log.Warn("cannot put a removed address back", "address", h.Address, "error", err)
	}
	return err == nil
}

// shouldWaitForOpenRequests reports whether an address should stay a moment longer on a host that is draining or shutting down. Removing
// it breaks all connections, so it waits for an instant at which no request is open.
func (k *Keeper) shouldWaitForOpenRequests(h *heldAddress, away, halted bool, now time.Duration) bool {
	if !away {
		h.leaving = 0
		return false
	}
	if h.leaving == 0 {
		h.leaving = now
	}
	longest := lingerAtDrain
	if halted {
		longest = lingerAtShutdown
	}
	return h.on && now-h.leaving < longest && k.cfg.Kernel.Busy(h.Address.Addr())
}

// addCheckedPendingClaim requests the lease of an address that is already known to be usable on this host, so the request
// skips checkPendingClaims.
func (k *Keeper) addCheckedPendingClaim(o Owner, a netip.Prefix) {
	k.Want(o, a)
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	if w := k.state.pending[a.Addr()][o]; !w.checked {
		w.checked = true
		trySignal(k.changed)
	}
}

// checkPendingClaims tests whether each requested address could be added to an interface of this host, and drops expired
// requests. It returns the time until the next check.
func (k *Keeper) checkPendingClaims() time.Duration {
	_, now := k.cfg.Clock()
	wake := LongestStep
	type asked struct {
		o Owner
		w pendingClaim
	}
	var open []asked
	k.state.mu.Lock()
	for addr, of := range k.state.pending {
		for o, w := range of {
			if now-w.at >= pendingTTL {
				delete(of, o)
				trySignal(k.changed)
				continue
			}
			wake = min(wake, time.Second)
			if k.state.held[addr] == nil && o != ingressOwner { // reconcileIngress tests the ingress address
				open = append(open, asked{o, *w})
			}
		}
		if len(of) == 0 {
			delete(k.state.pending, addr)
		}
	}
	k.state.mu.Unlock()

	// Test without the lock, because the test asks the kernel.
	for _, x := range open {
		blocked := ""
		err := k.checkClaimable(x.o, x.w.address)
		if errors.Is(err, errList) {
			k.log.Warn("cannot check whether an address is free; retrying in a second", "address", x.w.address, "error", err)
			continue
		}
		if err != nil {
			blocked = err.Error()
		}
		k.state.mu.Lock()
		if w := k.state.pending[x.w.address.Addr()][x.o]; w != nil && (!w.checked || w.blocked != blocked) {
			w.checked, w.blocked = true, blocked
			trySignal(k.changed)
		}
		k.state.mu.Unlock()
	}
	return wake
}
