package agent

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/leases"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// lastRenewalTimeout limits how long a stopping agent waits for the answer to its last renewal.
const lastRenewalTimeout = time.Second

// leaseHolder renews this host's leases of singletons and addresses, and passes each new deadline to the copy manager or
// the address keeper. If a renewal fails, those parts and the kernel enforce the deadline.
type leaseHolder struct {
	self        *mesh.Self
	connections *mesh.HostConnections
	router      *mesh.Router
	leader      *leader.Leader
	reflexes    *reflexer.Runtime
	copies      *copies.Manager
	log         *slog.Logger

	changed chan struct{} // signalled when this host's leases may have changed; capacity 1

	mu       sync.Mutex // guards holder: answers arrive concurrently
	holder   leases.Holder
	requests sync.WaitGroup
}

// run renews the leases until ctx ends, and then once more. A request that hangs does not delay the next.
func (h *leaseHolder) run(ctx context.Context) error {
	defer h.requests.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		changed := h.copies.Changed()
		select {
		case <-ctx.Done():
			h.renewBeforeExit(context.WithoutCancel(ctx))
			return nil
		case <-changed:
		case <-h.changed:
		case <-timer.C:
		}
		again, after := h.sendDueRenewals(ctx)
		if timer.Stop(); again {
			timer.Reset(after)
		}
	}
}

// renewBeforeExit renews all leases, so that the next agent has the whole hold time to start and to find a leader. Up to a
// third of that time has passed since the last regular renewal.
func (h *leaseHolder) renewBeforeExit(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastRenewalTimeout)
	defer cancel()

	h.mu.Lock()
	h.holder.MakeAllDue()
	h.mu.Unlock()
	h.sendDueRenewals(ctx)
	h.requests.Wait()
}

// wake makes run read the leases again. It never blocks.
func (h *leaseHolder) wake() {
	wakeup.Send(h.changed)
}

// sendDueRenewals sends the lease renewals that are due. It returns whether it must be called again even if no lease changes, and
// after what delay.
func (h *leaseHolder) sendDueRenewals(ctx context.Context) (again bool, after time.Duration) {
	held := append(h.copies.Leases(), h.reflexes.Addresses().Leases()...)
	boot, now := h.self.Clock() // read the clock before sending, because lease deadlines count from this time
	tick := h.tick(now, held)
	if tick.Paused {
		h.log.Warn("this host or its agent stood still: singletons are killed, and addresses taken off, before their leases are asked for again")
		h.reflexes.Addresses().RemoveAddressesUntilRenewed()
		h.copies.Fence(ctx)
		return true, 0
	}

	if len(tick.Ask) == 0 {
		return tick.Next > 0, tick.Next
	}

	leaseDurations := make(map[state.LeaseRef]time.Duration, len(held))
	var longest time.Duration
	for _, l := range held {
		leaseDurations[state.LeaseRef{App: l.App, Token: l.Token}] = l.Hold
		longest = max(longest, l.Hold)
	}
	h.requests.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, longest) // an answer after the longest lease duration could extend no lease
		defer cancel()
		h.renew(ctx, peerapi.LeaseRequest{Host: h.self.Name, Boot: boot, Leases: tick.Ask}, tick.Sent, leaseDurations)
	})
	return true, tick.Next
}

func (h *leaseHolder) tick(now time.Duration, held []state.HeldLease) leases.RenewalPlan {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.holder.PlanRenewals(now, held)
}

// renew requests a renewal and extends the leases. A deadline counts from when the request was
// sent, never from the answer.
func (h *leaseHolder) renew(ctx context.Context, req peerapi.LeaseRequest, sentAt leases.RenewalAttempt, leaseDurations map[state.LeaseRef]time.Duration) {
	renewed, err := h.requestRenewal(ctx, req)
	if err != nil {
		h.log.Debug("renew leases", "error", err)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.holder.RecordFailedRenewal(sentAt, req.Leases)
		return
	}

	for _, ref := range renewed {
		h.mu.Lock()
		until, ok := h.holder.Deadline(sentAt, leaseDurations[ref])
		h.mu.Unlock()
		if !ok || leaseDurations[ref] == 0 {
			continue
		}
		if err := h.extend(ctx, ref, until); err != nil {
			h.log.Debug("renew leases", "error", err)
		}
	}
}

// extend passes a lease's new deadline to the component that enforces it. That is the address manager for a floating IP
// address, and the copy manager for a singleton.
func (h *leaseHolder) extend(ctx context.Context, ref state.LeaseRef, until time.Duration) error {
	if state.IsAddress(ref.App) {
		return h.reflexes.Addresses().Extend(ref.App, ref.Token, until)
	}
	return h.copies.ExtendLease(ctx, ref.App, ref.Token, until)
}

// requestRenewal sends a renewal to the leader, through another voter if the leader is unreachable.
func (h *leaseHolder) requestRenewal(ctx context.Context, req peerapi.LeaseRequest) ([]state.LeaseRef, error) {
	if h.leader.Leading() {
		return h.leader.RenewLeases(ctx, req, h.self.ID())
	}
	deadline, _ := ctx.Deadline()
	err := errors.New("no voter is known yet")
	for _, addr := range h.router.VoterAddrs() {
		var out peerapi.LeaseResponse
		// Each attempt gets a third of the time left, so that a hung leader leaves time for another voter.
		attemptCtx, cancel := context.WithTimeout(ctx, time.Until(deadline)/3)
		err = h.connections.Client(addr).Post(attemptCtx, "/v1/lease", nil, req, &out)
		cancel()
		if err == nil {
			return out.Leases, nil
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, err
}
