package floating

import (
	"errors"
	"net/netip"
	"slices"
	"time"
)

// LongestStep is the longest time between two calls of Reconcile.
const LongestStep = 5 * time.Second

// How long an address that is leaving this host may stay for open requests, and how often that is checked.
const (
	lingerAtDrain    = 3 * time.Second
	lingerAtShutdown = 500 * time.Millisecond
	lingerPoll       = 20 * time.Millisecond
)

// Reconcile releases, restores and announces addresses as needed. Call it again after the returned delay, or as soon as the
// channel from Manager.ReconcileNeeded signals.
func (m *Manager) Reconcile() time.Duration {
	m.ioMu.Lock()
	defer m.ioMu.Unlock()
	wake, recheck := min(m.reconcileIngress(), m.checkPendingClaims()), m.recheck.Swap(false)
	for _, h := range m.state.allHeld() {
		if !m.reconcileAddress(h) || recheck && !m.restore(h) {
			continue
		}
		_, now := m.cfg.Clock()
		if next := m.network.announce(h, now); next > 0 {
			wake = min(wake, next)
		}
		if h.drainingSince != 0 {
			wake = min(wake, lingerPoll)
		}
		m.state.mu.Lock()
		if until := m.state.expiry[h.Address.Addr()]; h.onInterface && until > now {
			wake = min(wake, until-now)
		}
		m.state.mu.Unlock()
	}
	return max(wake, time.Millisecond)
}

// reconcileAddress releases an address whose lease has ended or that must leave this host, and suspends one whose lease may
// have ended. It reports whether the address is still on the interface.
func (m *Manager) reconcileAddress(h *heldAddress) bool {
	_, now := m.cfg.Clock()
	addr := h.Address.Addr()
	device, err := m.cfg.Device(addr)
	if err != nil && slices.Contains(h.Owners, ingressOwner) {
		device, err = h.Device, nil
	}
	m.state.mu.Lock()
	l, usable := m.state.usableLease(addr)
	until, evacuating, shuttingDown := m.state.expiry[addr], m.state.evacuating, m.state.shuttingDown
	m.state.mu.Unlock()

	lingers, why := m.shouldWaitForOpenRequests(h, evacuating, shuttingDown, now), ""
	switch {
	case h.removalFailed:
		why = "it could not be removed before"
	case shuttingDown && !lingers:
		why = "this host or its agent shuts down"
	case evacuating && !lingers:
		why = "this host is being emptied"
	case h.restoreErr != nil:
		why = h.restoreErr.Error()
	case err != nil:
		why = err.Error()
	case device != h.Device:
		why = "it is to be on " + device
	case !usable || l.Token != h.Token:
		why = "its lease is over"
	case h.offSince > 0 && now-h.offSince > l.Hold:
		why = "its lease was not renewed in time"
	case h.onInterface && h.offSince == 0 && now >= until:
		m.log.Warn("an address is taken off: its lease was not renewed in time", "address", h.Address, "device", h.Device)
		m.takeOffInterface(h)
		return false
	default:
		return h.onInterface
	}

	m.log.Warn("an address is given up", "address", h.Address, "device", h.Device, "why", why)
	m.releaseAndLogError(h)
	for _, o := range h.Owners {
		if !h.removalFailed && !evacuating && err == nil {
			m.requestLeaseSkippingCheck(o, h.Address) // request the address again: a new lease may already have arrived
		}
		if o != ingressOwner {
			m.cfg.Lost(o)
		}
	}
	return false
}

// restore puts back a floating address that another program has removed or made the primary one, and returns false on failure.
// It does nothing while the interface lacks its regular address, because the floating address must stay a secondary one.
func (m *Manager) restore(h *heldAddress) bool {
	if h.offSince != 0 {
		return true
	}
	m.network.removeIfPrimary(h, m.state.holdsAddress)
	if m.network.checkAddressAssignable(h.Device, h.Address, m.state.holdsAddress) != nil {
		return true
	}
	err := m.refreshAddressLifetime(h)
	if err != nil {
		m.log.Warn("cannot put a removed address back", "address", h.Address, "error", err)
	}
	return err == nil
}

// shouldWaitForOpenRequests reports whether an address should stay a moment longer on a host that is draining or shutting down. Removing
// it breaks all connections, so it waits for an instant at which no request is open.
func (m *Manager) shouldWaitForOpenRequests(h *heldAddress, evacuating, shuttingDown bool, now time.Duration) bool {
	if !evacuating {
		h.drainingSince = 0
		return false
	}
	if h.drainingSince == 0 {
		h.drainingSince = now
	}
	longest := lingerAtDrain
	if shuttingDown {
		longest = lingerAtShutdown
	}
	return h.onInterface && now-h.drainingSince < longest && m.cfg.Kernel.Busy(h.Address.Addr())
}

// requestLeaseSkippingCheck requests the lease of an address that is already known to be usable on this host, so the request
// skips checkPendingClaims.
func (m *Manager) requestLeaseSkippingCheck(o Owner, a netip.Prefix) {
	m.RequestLease(o, a)
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	if w := m.state.pending[a.Addr()][o]; !w.checked {
		w.checked = true
		trySignal(m.changed)
	}
}

// checkPendingClaims tests whether each requested address could be added to an interface of this host, and drops expired
// requests. It returns the time until the next check.
func (m *Manager) checkPendingClaims() time.Duration {
	_, now := m.cfg.Clock()
	wake := LongestStep
	type asked struct {
		o Owner
		w pendingClaim
	}
	var open []asked
	m.state.mu.Lock()
	for addr, byOwner := range m.state.pending {
		for o, w := range byOwner {
			if now-w.lastRequested >= pendingTTL {
				delete(byOwner, o)
				trySignal(m.changed)
				continue
			}
			wake = min(wake, time.Second)
			if m.state.held[addr] == nil && o != ingressOwner { // reconcileIngress tests the ingress address
				open = append(open, asked{o, *w})
			}
		}
		if len(byOwner) == 0 {
			delete(m.state.pending, addr)
		}
	}
	m.state.mu.Unlock()

	// Test without the lock, because the test asks the kernel.
	for _, x := range open {
		blocked := ""
		err := m.checkClaimable(x.o, x.w.address)
		if errors.Is(err, errList) {
			m.log.Warn("cannot check whether an address is free; retrying in a second", "address", x.w.address, "error", err)
			continue
		}
		if err != nil {
			blocked = err.Error()
		}
		m.state.mu.Lock()
		if w := m.state.pending[x.w.address.Addr()][x.o]; w != nil && (!w.checked || w.blocked != blocked) {
			w.checked, w.blocked = true, blocked
			trySignal(m.changed)
		}
		m.state.mu.Unlock()
	}
	return wake
}
