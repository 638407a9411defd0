package addresses

import (
	"errors"
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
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

// ingressClaim is the state of this host's claim of the ingress address. It does not come from a reflex rule, so the limits
// of rules do not apply.
type ingressClaim struct {
	address netip.Prefix // zero if no address is declared, or this host runs no ingress
	ready   bool
	since   time.Duration // time of the last change in readiness, or else of the agent's start

	notBefore time.Duration // earliest time at which this host may claim the address
	obstacle  error         // why this host cannot hold the address
	recheck   time.Duration // when to check again whether this host can hold the address
}

// setAddress takes the ingress address from the host's assignments. The caller holds state.mu.
func (c *ingressClaim) setAddress(order *topology.IngressOrder, now time.Duration) {
	var a netip.Prefix
	if order != nil {
		a, _ = netip.ParsePrefix(order.Spec.Address) // the declared address is either valid or empty
	}
	if a != c.address {
		c.address, c.notBefore, c.obstacle, c.recheck = a, now+firstClaimDelay, nil, 0
	}
}

// IngressReady records whether the ingress of this host answers. It does not block.
func (k *Keeper) IngressReady(ready bool) {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	if c := &k.state.ingress; c.ready != ready {
		c.ready, c.since = ready, now
		trySignal(k.stepDue)
	}
}

// IngressObstacle returns why this host cannot take the ingress's floating address, or "". The result alreadyAssigned means
// that the address is configured on this host outside of ganglion. That conflict is always reported; other reasons only
// while the local ingress is ready. The method does not block.
func (k *Keeper) IngressObstacle() (why string, own bool) {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	c := &k.state.ingress
	if own = errors.Is(c.obstacle, errAlreadyAssigned); own || c.obstacle != nil && c.ready {
		why = c.obstacle.Error()
	}
	return why, own
}

// reconcileIngress requests, takes or gives up the ingress address. It returns the time until the next call. The caller
// holds ioMu.
func (k *Keeper) reconcileIngress() time.Duration {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	c, away := k.state.ingress, k.state.away
	k.state.mu.Unlock()
	frozen := k.cfg.Frozen != nil && k.cfg.Frozen()
	graceLeft := c.since + unreadyGrace - now
	k.retainMatchingClaims(func(o Owner, a netip.Prefix) bool { // on a draining or stopping host, reconcileAddress releases the address instead
		return o != ingressOwner || away || a == c.address && (c.ready || frozen || graceLeft > 0)
	})

	switch held := len(k.Of(ingressOwner)) > 0; {
	case held && !c.ready && graceLeft > 0:
		return graceLeft
	case held || !c.address.IsValid():
		return LongestStep
	}

	if now >= c.recheck {
		c.obstacle = k.checkClaimable(ingressOwner, c.address)
		k.recordIngressClaimResult(c.address, c.obstacle, now+time.Second)
	}
	if !c.ready || away || frozen || c.obstacle != nil || now < c.notBefore {
		k.dropPendingClaim(ingressOwner, c.address.Addr())
		return time.Second
	}

	k.addCheckedPendingClaim(ingressOwner, c.address)
	if leased, _, _ := k.May(ingressOwner, c.address.Addr()); leased {
		if _, err := k.claim(ingressOwner, c.address); err != nil {
			k.recordIngressClaimResult(c.address, err, now+retryAfter)
		}
	}
	return time.Second
}

// recordIngressClaimResult records the result of checking or claiming the ingress address, unless the address has changed meanwhile.
func (k *Keeper) recordIngressClaimResult(a netip.Prefix, err error, recheck time.Duration) {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	c := &k.state.ingress
	if c.address != a {
		return
	}
	if (err == nil) != (c.obstacle == nil) {
		trySignal(k.changed)
		if err != nil {
			k.log.Warn("this host cannot hold the address of the ingress", "error", err)
		}
	}
	c.obstacle, c.recheck = err, recheck
}
