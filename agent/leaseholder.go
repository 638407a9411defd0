package agent

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/leader"
	"github.com/ganglion-mesh/ganglion/agent/leases"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// leaseHolder renews this host's leases of singletons and addresses, and passes each new deadline to the copy manager or
// the address keeper. If a renewal fails, those parts and the kernel enforce the deadline.
type leaseHolder struct {
	self     *mesh.Self
	links    *mesh.Links
	router   *mesh.Router
	leader   *leader.Leader
	reflexes *reflexer.Runtime
	copies   *copies.Manager
	log      *slog.Logger

	changed chan struct{} // signalled when this host's leases may have changed; capacity 1

	mu       sync.Mutex // guards holder: answers arrive concurrently
	holder   leases.Holder
	requests sync.WaitGroup
}

// run renews the leases until ctx ends. A request that hangs does not delay the next.
func (t *leaseHolder) run(ctx context.Context) error {
	defer t.requests.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		changed := t.copies.Changed()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-t.changed:
		case <-timer.C:
		}
		again, after := t.sendDueRenewals(ctx)
		if timer.Stop(); again {
			timer.Reset(after)
		}
	}
}

// wake makes run read the leases again. It never blocks.
func (t *leaseHolder) wake() {
	wakeup.Send(t.changed)
}

// sendDueRenewals sends the lease renewals that are due. It returns whether it must be called again even if no lease changes, and
// after what delay.
func (t *leaseHolder) sendDueRenewals(ctx context.Context) (again bool, after time.Duration) {
	held := append(t.copies.Leases(), t.reflexes.Addresses().Leases()...)
	boot, now := t.self.Clock() // read the clock before sending, because lease deadlines count from this time
	tick := t.tick(now, held)
	if tick.Paused {
		t.log.Warn("this host or its agent stood still: singletons are killed, and addresses taken off, before their leases are asked for again")
		t.reflexes.Addresses().Fence()
		t.copies.Fence(ctx)
		return true, 0
	}

	if len(tick.Ask) == 0 {
		return tick.Next > 0, tick.Next
	}

	holds := make(map[topology.LeaseRef]time.Duration, len(held))
	var longest time.Duration
	for _, l := range held {
		holds[topology.LeaseRef{App: l.App, Token: l.Token}] = l.Hold
		longest = max(longest, l.Hold)
	}
	t.requests.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, longest) // an answer after the longest lease duration could extend no lease
		defer cancel()
		t.renew(ctx, api.LeaseRequest{Host: t.self.Name, Boot: boot, Leases: tick.Ask}, tick.Sent, holds)
	})
	return true, tick.Next
}

func (t *leaseHolder) tick(now time.Duration, held []topology.HeldLease) leases.Tick {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.holder.Tick(now, held)
}

// renew requests a renewal and extends the leases. A deadline counts from when the request was
// sent, never from the answer.
func (t *leaseHolder) renew(ctx context.Context, req api.LeaseRequest, sent leases.Sent, holds map[topology.LeaseRef]time.Duration) {
	good, err := t.requestRenewal(ctx, req)
	if err != nil {
		t.log.Debug("renew leases", "error", err)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.holder.Missed(sent, req.Leases)
		return
	}

	for _, ref := range good {
		t.mu.Lock()
		until, ok := t.holder.Deadline(sent, holds[ref])
		t.mu.Unlock()
		if !ok || holds[ref] == 0 {
			continue
		}
		if err := t.extend(ctx, ref, until); err != nil {
			t.log.Debug("renew leases", "error", err)
		}
	}
}

// extend passes a lease's new deadline to the component that enforces it. That is the address manager for a floating IP
// address, and the copy manager for a singleton.
func (t *leaseHolder) extend(ctx context.Context, ref topology.LeaseRef, until time.Duration) error {
	if topology.IsAddress(ref.App) {
		return t.reflexes.Addresses().Extend(ref.App, ref.Token, until)
	}
	return t.copies.Extend(ctx, ref.App, ref.Token, until)
}

// requestRenewal sends a renewal to the leader, through another voter if the leader is unreachable.
func (t *leaseHolder) requestRenewal(ctx context.Context, req api.LeaseRequest) ([]topology.LeaseRef, error) {
	if t.leader.Leading() {
		return t.leader.RenewLeases(ctx, req, t.self.ID())
	}
	deadline, _ := ctx.Deadline()
	err := errors.New("no voter is known yet")
	for _, addr := range t.router.VoterAddrs() {
		var out api.LeaseResponse
		// Each attempt gets a third of the time left, so that a hung leader leaves time for another voter.
		each, cancel := context.WithTimeout(ctx, time.Until(deadline)/3)
		err = t.links.Client(addr).Post(each, "/v1/lease", nil, req, &out)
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
