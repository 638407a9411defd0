package agent

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/addresses"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/pid1"
	"github.com/ganglion-mesh/ganglion/workload"
)

// The waits of an agent whose host shuts down. Together they stay below TimeoutStopSec of its unit.
const (
	shutdownAsk    = 2 * time.Second  // for PID 1 to say whether the host shuts down
	shutdownStop   = 20 * time.Second // for the singletons to end
	shutdownReport = 3 * time.Second  // for a leader to take the leases back
	shutdownRound  = 10 * time.Second // for the last rounds of their mirrors, within shutdownStop
	shutdownMove   = time.Second      // for addresses to reach their next holders
	shutdownPoll   = 20 * time.Millisecond
)

// shutdown gives the leases of singletons and addresses back when the agent ends because its
// host shuts down. If the agent alone is stopped, it gives the addresses back, because they would
// soon expire. At a restart it does nothing.
type shutdown struct {
	cfg         *Config
	assignments *assignmentStore
	raft        *mesh.RaftSlot
	copies      *copies.Manager
	addresses   *addresses.Keeper
	mirrors     *mirrors.Keeper
	frozen      func(app string) workload.Freeze
	reportNow   chan struct{}
	log         *slog.Logger

	begun    atomic.Bool // the host takes no new lease
	leaving  atomic.Bool // the host wants no address
	reported atomic.Bool // a leader knows that
}

// run acts when ctx ends. It must be stopped before the parts that report and renew.
func (s *shutdown) run(ctx context.Context) error {
	<-ctx.Done()
	ctx = context.WithoutCancel(ctx)
	assigned := func() []topology.HeldLease { return s.assignments.Current().Leases }
	if len(assigned()) == 0 && !s.addresses.Any() {
		return nil
	}
	switch {
	case s.ask(ctx, s.cfg.Seams.HostStops, pid1.Stopping):
		begun := time.Now()
		s.begun.Store(true)
		s.haltAddresses()
		s.copies.HaltSingletons()
		inUse := func() []topology.HeldLease { return append(s.copies.Leases(), s.addresses.Leases()...) }
		if s.await(ctx, shutdownStop, inUse) && s.await(ctx, shutdownReport, assigned) {
			s.log.Info("this host shuts down, and has given its leases back")
			for until := min(time.Since(begun)+shutdownRound, shutdownStop); !s.mirrors.Sent() && time.Since(begun) < until; {
				pause.For(ctx, shutdownPoll)
			}
		} else {
			s.log.Warn("this host shuts down, and could not give all leases back: other hosts wait until they expire")
		}
	case s.addresses.Any() && !s.anyFrozen() && s.ask(ctx, s.cfg.Seams.AgentStops, pid1.UnitStops):
		s.haltAddresses()
		s.await(ctx, shutdownReport, func() []topology.HeldLease {
			return slices.DeleteFunc(slices.Clone(assigned()), func(l topology.HeldLease) bool { return !topology.IsAddress(l.App) })
		})
	default:
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, shutdownMove)
	defer cancel()
	for !s.reported.Load() || s.moving() {
		if !pause.For(ctx, shutdownPoll) {
			break
		}
	}
	return nil
}

// anyFrozen reports whether a freeze might keep all hosts from claiming an address again.
func (s *shutdown) anyFrozen() bool {
	return s.frozen("").Frozen || slices.ContainsFunc(s.assignments.Current().Assignments, func(a topology.Assignment) bool {
		return s.frozen(a.Placement.App).Frozen
	})
}

func (s *shutdown) haltAddresses() {
	s.addresses.Halt()
	s.leaving.Store(true)
	notify.Send(s.reportNow)
}

// moving reports whether this host leads, and an address has a new lease that has yet to be renewed.
// Its next holder cannot use it before, and a change of leader would delay that.
func (s *shutdown) moving() bool {
	node := s.raft.Node()
	return node != nil && node.Status().Leader && slices.ContainsFunc(node.State().Leases(), func(l topology.Lease) bool {
		return topology.IsAddress(l.App) && l.Renewed == l.Token
	})
}

// await reports whether list became empty in time. It ignores frozen apps, which keep their leases.
func (s *shutdown) await(ctx context.Context, longest time.Duration, list func() []topology.HeldLease) bool {
	ctx, cancel := context.WithTimeout(ctx, longest)
	defer cancel()
	for slices.ContainsFunc(list(), func(l topology.HeldLease) bool { return topology.IsAddress(l.App) || !s.frozen(l.App).Frozen }) {
		if !pause.For(ctx, shutdownPoll) {
			return false
		}
	}
	return true
}

// ask asks PID 1, or the seam in its place, why the agent ends. Only systemd can say so.
func (s *shutdown) ask(ctx context.Context, seam func() bool, question func(context.Context) (bool, error)) bool {
	if seam != nil {
		return seam()
	}
	if !isPID1Systemd() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, shutdownAsk)
	defer cancel()
	stops, err := question(ctx)
	if err != nil {
		s.log.Debug("ask why the agent ends", "error", err)
	}
	return stops
}
