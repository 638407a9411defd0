package floating

import (
	"errors"
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// unreadyGrace is how long the address stays with an ingress that does not answer. It covers a restart of the ingress,
	// and the time that a new agent needs to find it.
	unreadyGrace = 5 * time.Second
	// firstClaimDelay delays the first claim of a new ingress address, so that a host that already uses the address as its
	// own can report the conflict.
	firstClaimDelay = time.Second
	// retryAfter is the pause after a failed claim. Another host can get the lease meanwhile.
	retryAfter = 5 * time.Second
)

// ingressOwner identifies the ingress as the user of a floating address. All other users are reflex rules, so the ingress
// gets a placeholder rule name that no real rule can have.
var ingressOwner = Owner{Rule: "the ingress", Target: reflexes.Host()}

// ingressAddressState is the state of this host's claim of the ingress address. It does not come from a reflex rule, so the limits
// of rules do not apply.
type ingressAddressState struct {
	address        netip.Prefix // zero if no address is declared, or this host runs no ingress
	ready          bool
	readyChangedAt time.Duration // time of the last change in readiness, or else of the agent's start

	notBefore time.Duration // earliest time at which this host may claim the address
	claimErr  error         // why this host cannot hold the address
	recheckAt time.Duration // when to check again whether this host can hold the address
}

// setAddress takes the ingress address from the host's assignments. The caller holds state.mu.
func (s *ingressAddressState) setAddress(order *state.IngressOrder, now time.Duration) {
	var a netip.Prefix
	if order != nil {
		a, _ = netip.ParsePrefix(order.Spec.Address) // the declared address is either valid or empty
	}
	if a != s.address {
		s.address, s.notBefore, s.claimErr, s.recheckAt = a, now+firstClaimDelay, nil, 0
	}
}

// SetIngressReady records whether the ingress of this host answers. It does not block.
func (m *Manager) SetIngressReady(ready bool) {
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	if c := &m.state.ingress; c.ready != ready {
		c.ready, c.readyChangedAt = ready, now
		trySignal(m.reconcileDue)
	}
}

// IngressAddressProblem returns why this host cannot take the ingress's floating address, or "". The result alreadyAssigned means
// that the address is configured on this host outside of ganglion. That conflict is always reported; other reasons only
// while the local ingress is ready. The method does not block.
func (m *Manager) IngressAddressProblem() (reason string, alreadyAssigned bool) {
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	c := &m.state.ingress
	if alreadyAssigned = errors.Is(c.claimErr, errAlreadyAssigned); alreadyAssigned || c.claimErr != nil && c.ready {
		reason = c.claimErr.Error()
	}
	return reason, alreadyAssigned
}

// reconcileIngress requests, takes or gives up the ingress address. It returns the time until the next call. The caller
// holds ioMu.
func (m *Manager) reconcileIngress() time.Duration {
	_, now := m.cfg.Clock()
	m.state.mu.Lock()
	c, evacuating := m.state.ingress, m.state.evacuating
	m.state.mu.Unlock()
	frozen := m.cfg.Frozen != nil && m.cfg.Frozen()
	graceLeft := c.readyChangedAt + unreadyGrace - now
	m.retainMatchingClaims(func(o Owner, a netip.Prefix) bool { // on a draining or stopping host, reconcileAddress releases the address instead
		return o != ingressOwner || evacuating || a == c.address && (c.ready || frozen || graceLeft > 0)
	})

	switch held := len(m.AddressesOwnedBy(ingressOwner)) > 0; {
	case held && !c.ready && graceLeft > 0:
		return graceLeft
	case held || !c.address.IsValid():
		return LongestStep
	}

	if now >= c.recheckAt {
		c.claimErr = m.checkClaimable(ingressOwner, c.address)
		m.recordIngressClaimResult(c.address, c.claimErr, now+time.Second)
	}
	if !c.ready || evacuating || frozen || c.claimErr != nil || now < c.notBefore {
		m.dropPendingClaim(ingressOwner, c.address.Addr())
		return time.Second
	}

	m.requestLeaseSkippingCheck(ingressOwner, c.address)
	if leased, _, _ := m.LeaseStatus(ingressOwner, c.address.Addr()); leased {
		if _, err := m.claim(ingressOwner, c.address); err != nil {
			m.recordIngressClaimResult(c.address, err, now+retryAfter)
		}
	}
	return time.Second
}

// recordIngressClaimResult records the result of checking or claiming the ingress address, unless the address has changed meanwhile.
func (m *Manager) recordIngressClaimResult(a netip.Prefix, err error, recheck time.Duration) {
	m.state.mu.Lock()
	defer m.state.mu.Unlock()
	c := &m.state.ingress
	if c.address != a {
		return
	}
	if (err == nil) != (c.claimErr == nil) {
		trySignal(m.changed)
		if err != nil {
			m.log.Warn("this host cannot hold the address of the ingress", "error", err)
		}
	}
	c.claimErr, c.recheckAt = err, recheck
}
