package leader

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// stopPermitValidity is how long the leader's permission to stop a copy stays valid, counted from the host's request.
const stopPermitValidity = 3 * time.Second

// permittedCopyStops tracks the ready copies that hosts have been given permission to stop. They count as down when
// update.min_ready is checked, even before a host report shows the stop. Permissions are kept only in memory, so a new
// leader waits until any from the previous one have expired. It is safe for concurrent use.
type permittedCopyStops struct {
	requests chan stopRequest // the leader's loop answers these between two decisions

	mu        sync.Mutex
	termStart time.Time
	until     map[topology.CopyKey]time.Time
}

type stopRequest struct {
	key     topology.CopyKey
	refusal chan string // capacity 1; receives the reason for a refusal, or "" if the stop is permitted
}

func (s *permittedCopyStops) beginTerm(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.termStart, s.until = now, map[topology.CopyKey]time.Time{}
}

func (s *permittedCopyStops) add(key topology.CopyKey, until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until[key] = until
}

func (s *permittedCopyStops) addToObservations(obs *state.Observations, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.until, func(_ topology.CopyKey, until time.Time) bool { return now.After(until) })
	obs.Taken, obs.TakenUnknown = map[topology.CopyKey]bool{}, now.Sub(s.termStart) < stopPermitValidity+time.Second
	for key := range s.until {
		obs.Taken[key] = true
	}
}

// permitStop answers a host's request to stop one of its ready copies. The action affects only that host, so the mesh-wide
// rate limit does not apply.
func (l *Leader) permitStop(ctx context.Context, state *state.State, a peerapi.ActRequest) (peerapi.Permit, error) {
	if a.N == nil {
		return peerapi.Permit{}, refusalError(api.CodeInvalid, a, "it names no copy")
	}
	ask := stopRequest{topology.CopyKey{App: a.App, N: *a.N}, make(chan string, 1)}
	if p, ok := state.Placement(ask.key); !ok || p.Host != a.Host {
		return peerapi.Permit{}, refusalError(api.CodeRejected, a, "the copy is not placed there")
	}

	ctx, cancel := context.WithTimeout(ctx, stopPermitValidity)
	defer cancel()
	select {
	case l.permittedStops.requests <- ask:
	case <-ctx.Done():
		return peerapi.Permit{}, &consensus.NotLeaderError{}
	}
	if why := <-ask.refusal; why != "" {
		return peerapi.Permit{}, api.Errorf(api.CodeRejected, "%s", why)
	}
	return peerapi.Permit{ValidMS: stopPermitValidity.Milliseconds(), Hosts: state.NumHosts()}, nil
}

// answerStopRequest decides whether an app would still meet update.min_ready if the copy were stopped. It runs in the
// leader's loop, so that it cannot race with the planner or with other such requests.
func (l *Leader) answerStopRequest(state *state.State, ask stopRequest) {
	why := "the planner of the leader has failed"
	// The error is ignored because the guard itself reports a panic.
	_ = l.cfg.Guard.Do(partPlanner, state, func() { why = planner.WhyMinReadyBlocksStop(state, l.Observations(state), ask.key) })
	// The stop is permitted, so count the copy as down for now. Three heartbeats are enough: by then the host has either
	// reported the stop or is itself considered down.
	if why == "" {
		l.permittedStops.add(ask.key, time.Now().Add(stopPermitValidity+3*l.cfg.Mesh.Pace.Heartbeat()))
	}
	ask.refusal <- why
}
