package agent

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/floating"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The timeouts of an agent whose host shuts down. Together they stay below TimeoutStopSec of the agent's unit.
const (
	systemdQueryTimeout  = 2 * time.Second  // how long to wait for PID 1 to say whether the host is shutting down
	singletonStopTimeout = 20 * time.Second // how long to wait for singleton copies to stop
	leaseReturnTimeout   = 3 * time.Second  // how long to wait for the leader to take the leases back
	// finalMirrorSyncTimeout limits the wait for the stopped singletons' final data to reach their mirrors. That wait also ends once
	// the whole shutdown has lasted for singletonStopTimeout.
	finalMirrorSyncTimeout = 10 * time.Second
	addressMoveTimeout     = time.Second // how long to wait for floating addresses to move to other hosts
	shutdownPoll           = 20 * time.Millisecond
)

// shutdownHandler hands back this host's leases when the agent exits, so that other hosts can take over at once. If the host
// is shutting down, it releases the leases of singletons and of floating IP addresses. If only the agent is being stopped,
// it releases just the addresses, because stopping the agent is not a request to stop apps. If the agent is restarting, it
// keeps all leases.
type shutdownHandler struct {
	cfg         *Config
	assignments *assignmentStore
	raft        *mesh.LocalRaftServer
	copies      *copies.Manager
	addresses   *floating.Manager
	mirrors     *mirrors.Manager
	frozen      func(app string) workload.Freeze
	reportNow   chan struct{}
	log         *slog.Logger

	begun              atomic.Bool // the host's shutdown has begun, so it accepts no new lease
	releasingAddresses atomic.Bool // the host is giving up its floating addresses, and requests no more
	releaseReported    atomic.Bool // the leader has learned that this host is giving up its floating addresses
}

// run waits until ctx ends, and then releases the leases. That needs host reports and lease renewals, so stop this service
// before those two.
func (s *shutdownHandler) run(ctx context.Context) error {
	<-ctx.Done()
	ctx = context.WithoutCancel(ctx)
	assigned := func() []state.HeldLease { return s.assignments.Current().Leases }
	if len(assigned()) == 0 && !s.addresses.HoldsOrWantsAddresses() {
		return nil
	}

	switch {
	case s.askSystemd(ctx, s.cfg.seams().HostStops, pid1.IsHostShuttingDown):
		begun := time.Now()
		s.begun.Store(true)
		s.giveUpFloatingAddresses()
		s.copies.HaltSingletons()
		inUse := func() []state.HeldLease { return append(s.copies.Leases(), s.addresses.Leases()...) }
		if s.awaitNoLeases(ctx, singletonStopTimeout, inUse) && s.awaitNoLeases(ctx, leaseReturnTimeout, assigned) {
			s.log.Info("this host shuts down, and has given its leases back")
			for until := min(time.Since(begun)+finalMirrorSyncTimeout, singletonStopTimeout); !s.mirrors.AllStoppedCopiesMirrored() && time.Since(begun) < until; {
				sleep.For(ctx, shutdownPoll)
			}
		} else {
			s.log.Warn("this host shuts down, and could not give all leases back: other hosts wait until they expire")
		}
	case s.addresses.HoldsOrWantsAddresses() && !s.isAnyFreezeActive() && s.askSystemd(ctx, s.cfg.seams().AgentStops, pid1.IsOwnUnitStopping):
		s.giveUpFloatingAddresses()
		s.awaitNoLeases(ctx, leaseReturnTimeout, func() []state.HeldLease {
			return slices.DeleteFunc(slices.Clone(assigned()), func(l state.HeldLease) bool { return !state.IsAddress(l.App) })
		})
	default:
		return nil
	}

	// Keep running briefly, until the leader has learned that this host gives up its floating addresses, and they have moved
	// to other hosts.
	ctx, cancel := context.WithTimeout(ctx, addressMoveTimeout)
	defer cancel()
	for !s.releaseReported.Load() || s.isAddressMoving() {
		if !sleep.For(ctx, shutdownPoll) {
			break
		}
	}
	return nil
}

// isAnyFreezeActive reports whether an operator has paused automatic actions for the mesh or for an app on this host. If so,
// other hosts might not be allowed to take over a floating address that this host releases.
func (s *shutdownHandler) isAnyFreezeActive() bool {
	return s.frozen("").Frozen || slices.ContainsFunc(s.assignments.Current().Assignments, func(a state.Assignment) bool {
		return s.frozen(a.Placement.App).Frozen
	})
}

func (s *shutdownHandler) giveUpFloatingAddresses() {
	s.addresses.Halt()
	s.releasingAddresses.Store(true)
	wakeup.Send(s.reportNow)
}

// isAddressMoving reports whether this host is the leader and a floating address has a new lease that has not been renewed
// yet. The address's new host cannot use it before that first renewal, which a change of leader would delay.
func (s *shutdownHandler) isAddressMoving() bool {
	node := s.raft.Node()
	return node != nil && node.Status().Leader && slices.ContainsFunc(node.State().Leases(), func(l state.Lease) bool {
		return state.IsAddress(l.App) && l.Renewed == l.Token
	})
}

// awaitNoLeases polls listLeases until no lease is left, and returns false on a timeout. It ignores the leases of frozen
// apps, which are not released.
func (s *shutdownHandler) awaitNoLeases(ctx context.Context, timeout time.Duration, listLeases func() []state.HeldLease) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for slices.ContainsFunc(listLeases(), func(l state.HeldLease) bool { return state.IsAddress(l.App) || !s.frozen(l.App).Frozen }) {
		if !sleep.For(ctx, shutdownPoll) {
			return false
		}
	}
	return true
}

// askSystemd asks systemd a question about why the agent is ending, or calls testOverride if it is set. Without systemd, the
// answer is false.
func (s *shutdownHandler) askSystemd(ctx context.Context, testOverride func() bool, question func(context.Context) (bool, error)) bool {
	if testOverride != nil {
		return testOverride()
	}
	if !isPID1Systemd() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, systemdQueryTimeout)
	defer cancel()
	stops, err := question(ctx)
	if err != nil {
		s.log.Debug("ask why the agent ends", "error", err)
	}
	return stops
}
