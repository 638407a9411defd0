package addresses

import (
	"errors"
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// unreadyFor is how long the address stays with an ingress that does not answer. It covers a
	// restart of the ingress, and the time that a new agent needs to find it.
	unreadyFor = 5 * time.Second
	// objectFor delays the first claim of a new address, so that a host that has it as its own
	// can report that.
	objectFor = time.Second
	// retryAfter is the pause after a failed claim. Another host can get the lease meanwhile.
	retryAfter = 5 * time.Second
)

// ingressOwner holds the address of the ingress. No rule can have this name.
var ingressOwner = Owner{Rule: "the ingress", Target: reflexes.Host()}

// ingressClaim is the claim of the ingress. It needs no rule, and so has no limit.
type ingressClaim struct {
	address netip.Prefix // the zero value: none is declared, or this host runs no ingress
	ready   bool
	since   time.Duration // when ready last changed, or the agent started

	notBefore time.Duration // no claim begins earlier
	obstacle  error         // why this host cannot hold the address
	recheck   time.Duration // when obstacle is tested again
}

// follow takes the address from the assignments. It is called with mu held.
func (c *ingressClaim) follow(order *topology.IngressOrder, now time.Duration) {
	var a netip.Prefix
	if order != nil {
		a, _ = netip.ParsePrefix(order.Spec.Address) // the state holds a valid one, or none
	}
	if a != c.address {
		c.address, c.notBefore, c.obstacle, c.recheck = a, now+objectFor, nil, 0
	}
}

// IngressReady records whether the ingress of this host answers. It does not block.
func (k *Keeper) IngressReady(ready bool) {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	if c := &k.state.ingress; c.ready != ready {
		c.ready, c.since = ready, now
		ring(k.bell)
	}
}

// IngressObstacle returns why this host cannot hold the address although its ingress answers, or "".
// own reports whether the host has the address as its own, which counts also without an ingress.
// It does not block.
func (k *Keeper) IngressObstacle() (why string, own bool) {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	c := &k.state.ingress
	if own = errors.Is(c.obstacle, errOwn); own || c.obstacle != nil && c.ready {
		why = c.obstacle.Error()
	}
	return why, own
}

// tendIngress wants, takes or gives up the address of the ingress. It returns the time until the
// next call, and is called with work held.
func (k *Keeper) tendIngress() time.Duration {
	_, now := k.cfg.Clock()
	k.state.mu.Lock()
	c, away := k.state.ingress, k.state.away
	k.state.mu.Unlock()
	frozen := k.cfg.Frozen != nil && k.cfg.Frozen()
	patience := c.since + unreadyFor - now
	k.retain(func(o Owner, a netip.Prefix) bool { // tend ends the address of a host that is away
		return o != ingressOwner || away || a == c.address && (c.ready || frozen || patience > 0)
	})
	switch held := len(k.Of(ingressOwner)) > 0; {
	case held && !c.ready && patience > 0:
		return patience
	case held || !c.address.IsValid():
		return LongestStep
	}
	if now >= c.recheck {
		c.obstacle = k.obstacle(ingressOwner, c.address)
		k.noteObstacle(c.address, c.obstacle, now+time.Second)
	}
	if !c.ready || away || frozen || c.obstacle != nil || now < c.notBefore {
		k.forget(ingressOwner, c.address.Addr())
		return time.Second
	}
	k.wantChecked(ingressOwner, c.address)
	if leased, _, _ := k.May(ingressOwner, c.address.Addr()); leased {
		if _, err := k.claim(ingressOwner, c.address); err != nil {
			k.noteObstacle(c.address, err, now+retryAfter)
		}
	}
	return time.Second
}

// noteObstacle records the result of a test or a claim, unless the address has changed meanwhile.
func (k *Keeper) noteObstacle(a netip.Prefix, err error, recheck time.Duration) {
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	c := &k.state.ingress
	if c.address != a {
		return
	}
	if (err == nil) != (c.obstacle == nil) {
		ring(k.news)
		if err != nil {
			k.log.Warn("this host cannot hold the address of the ingress", "error", err)
		}
	}
	c.obstacle, c.recheck = err, recheck
}
