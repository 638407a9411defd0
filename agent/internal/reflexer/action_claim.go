package reflexer

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/floating"
	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// AddressesFile is the name of the state file that lists the floating IP addresses that this host has taken over.
	AddressesFile = "addresses.json"
	// addressRecheck is how often this host checks whether it still needs the floating IP addresses that it holds.
	addressRecheck = 5 * time.Second
)

// CheckAddresses validates the networks in which reflexes may claim addresses.
func CheckAddresses(list map[string]string) error {
	return hostconfig.WrapErrorWithKey("reflex_addresses", hostconfig.CheckAddresses(list))
}

// addressClaims implements the "claim" action of reflex rules. It moves a floating IP address to this host when a rule
// fires, and releases the address when the rule's condition clears.
type addressClaims struct {
	self        *mesh.Self
	assignments mesh.Assignments
	freeze      FreezeStateSource
	loop        *engineLoop
	rules       *ruleSet
	stages      *stageTracker
	log         *slog.Logger

	source    hostconfig.ConfigSources
	networks  map[string]string // the subnets in which rules may take over IP addresses, mapped to interface names
	changed   func()            // called when the addresses that this host wants or holds have changed
	startedAt reflexes.Uptime   // when the agent started
	wake      chan struct{}     // cap 1: a claim may have ended
	addresses *floating.Manager
}

// addressDevice returns the interface of the narrowest configured network that contains addr.
func (c *addressClaims) addressDevice(addr netip.Addr) (string, error) {
	bits, device := -1, ""
	for network, dev := range c.networks {
		if p, err := netip.ParsePrefix(network); err == nil && p.Contains(addr) && p.Bits() > bits {
			bits, device = p.Bits(), dev
		}
	}
	if device == "" {
		return "", fmt.Errorf("this host does not let reflexes take over %s: no network of reflex_addresses has it; %s", addr,
			c.source.ExplainHowToSet("*", "reflex_addresses", fmt.Sprintf(`{ "%s/%d" = "INTERFACE" }`, addr, addr.BitLen())))
	}
	return device, nil
}

// checkStepAllowed returns an error if this host's configuration does not allow a rule to take over the IP address that the
// step names.
func (c *addressClaims) checkStepAllowed(_ *reflexes.Rule, step *reflexes.Rung) error {
	return c.checkClaim(step.Do)
}

// checkClaim returns why this host cannot take over the IP address of a claim action, or nil.
func (c *addressClaims) checkClaim(do intent.Action) error {
	a, err := do.Address()
	if err == nil {
		_, err = c.addressDevice(a.Addr())
	}
	return err
}

// open loads the state file, so that this host keeps the floating IP addresses that it held before the agent restarted.
func (c *addressClaims) open(file string, kernel floating.Kernel) (err error) {
	if kernel == nil {
		kernel = vip.AddressManager{}
	}

	const then = "the kernel removes the addresses that reflexes took over when their leases end, unless they are claimed again"
	c.addresses, err = floating.New(floating.Config{
		Load: func() ([]byte, error) {
			var data json.RawMessage
			err := durable.ReadOrQuarantine(file, fileFormat, &data, c.log, then)
			return data, err
		},
		Save: func(data []byte) error {
			data, err := durable.Marshal(fileFormat, json.RawMessage(data))
			if err != nil {
				return err
			}
			return durable.ReplaceNoSync(file, data, 0o600)
		},
		Damaged: func(cause error) error { return durable.QuarantineFile(file, cause, c.log, then) },
		Clock:   c.self.Clock, Kernel: kernel, Device: c.addressDevice,
		Frozen: func() bool { return c.freeze.FreezeState().IsWholeMeshFrozen() },
		Leased: func(o floating.Owner) { c.loop.NotifyLeaseGranted(o.Rule, o.Target) },
		Lost:   func(o floating.Owner) { c.loop.NotifyLeaseLost(o.Rule, o.Target) },
		Logger: c.log,
	})

	if err != nil {
		return err
	}
	c.addresses.SetAssignments(c.assignments.Current())
	return nil
}

// triggerReconcile triggers an immediate check for floating IP addresses that are no longer needed. It never blocks.
func (c *addressClaims) triggerReconcile() {
	wakeup.Send(c.wake)
}

// leaseState returns the state of the lease on the floating IP address that a triggered rule wants: whether this host holds
// it, or has requested it. If the host lacks the lease, the string says why.
func (c *addressClaims) leaseState(f reflexes.Firing) (held, requested bool, whyNotHeld string) {
	a, err := f.Rung.Do.Address()
	if err != nil {
		return false, false, err.Error()
	}
	return c.addresses.LeaseStatus(floating.Owner{Rule: f.Rule, Target: f.Target}, a.Addr())
}

// requestLease asks the leader for the lease on the floating IP address that a triggered rule wants. It is called once all
// other safety checks have passed.
func (c *addressClaims) requestLease(f reflexes.Firing) {
	if a, err := f.Rung.Do.Address(); err == nil {
		c.addresses.RequestLease(floating.Owner{Rule: f.Rule, Target: f.Target}, a)
	}
}

// claim moves a floating IP address to this host. The address stays until the rule's condition clears.
func (c *addressClaims) claim(_ context.Context, o ApprovedAction) (output string, err error) {
	if err := c.checkClaim(o.Do); err != nil {
		return "", err
	}
	if err := c.stages.checkActionStillAllowed(o, appOf(o.Target)); err != nil {
		return "", err
	}

	a, err := o.Do.Address()
	if err != nil {
		return "", err
	}
	defer c.triggerReconcile() // the rule's condition may have cleared meanwhile
	return c.addresses.Claim(floating.Owner{Rule: o.Rule, Target: o.Target}, a)
}

// run keeps this host's floating IP addresses configured and releases those that are no longer needed, until ctx ends.
// Stopping the agent does not release them, so that a restart drops no traffic. If the agent stays down, the kernel removes
// them when their leases expire.
func (c *addressClaims) run(ctx context.Context) {
	var looked time.Time
	for {
		if (c.addresses.HoldsOrWantsAddresses() || c.rules.hasAddressClaimRule()) && time.Since(looked) >= addressRecheck {
			c.reconcile(ctx)
			looked = time.Now()
		}

		timer := time.NewTimer(min(c.addresses.Reconcile(), sleep.UntilNextTick(floating.LongestStep)))
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-c.addresses.ReconcileNeeded():
		case <-c.wake:
			looked = time.Time{}
		case <-c.addresses.Changed():
			c.changed()
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}

// reconcile releases the floating IP addresses that no rule needs any longer. If a rule has fired but this host does not
// hold its address, reconcile notifies the rule engine of that.
func (c *addressClaims) reconcile(ctx context.Context) {
	list, known := c.rules.ruleStates(ctx)
	if !known {
		return
	}
	for _, x := range list {
		o := floating.Owner{Rule: x.Rule, Target: x.Target}
		if x.State == "cooling" && len(c.addresses.AddressesOwnedBy(o)) == 0 {
			c.loop.NotifyLeaseLost(o.Rule, o.Target)
		}
	}

	active, rules := c.rules.openIncidents(list)
	justStarted := c.self.Uptime()-c.startedAt < unseenTargetGrace
	c.addresses.RetainClaims(func(o floating.Owner) bool {
		wanted, there := active[ruleTarget{o.Rule, o.Target}]
		// Keep an address while the condition of its rule has not cleared. Also keep it during a freeze, and just after the
		// agent has started, when the rule may not have been evaluated yet.
		return rules[o.Rule] && (wanted || !there && justStarted || checkNotFrozen(c.freeze, appOf(o.Target), false) != nil)
	})
}

// describe returns a status line for each floating IP address that this host holds because the given rule fired on the given
// target.
func (c *addressClaims) describe(rule string, target reflexes.Target) (out []string) {
	for _, h := range c.addresses.AddressesOwnedBy(floating.Owner{Rule: rule, Target: target}) {
		out = append(out, h.String())
	}
	return out
}
