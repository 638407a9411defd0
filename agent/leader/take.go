package leader

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// takeValid is how long after its request a host may begin to stop a copy.
const takeValid = 3 * time.Second

// takenCopies remembers the copies that reflexes may stop under update.min_ready, until the reports
// of their hosts must show it. The log does not have them, so a new leader waits out the permits of
// the previous one. It is safe for concurrent use.
type takenCopies struct {
	asks chan takeRequest // the leader's loop answers between two decisions

	mu     sync.Mutex
	office time.Time
	until  map[topology.CopyKey]time.Time
}

type takeRequest struct {
	key     topology.CopyKey
	refusal chan string // buffered
}

func (t *takenCopies) takeOffice(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.office, t.until = now, map[topology.CopyKey]time.Time{}
}

func (t *takenCopies) add(key topology.CopyKey, until time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.until[key] = until
}

func (t *takenCopies) observe(obs *topology.Observations, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.until, func(_ topology.CopyKey, until time.Time) bool { return now.After(until) })
	obs.Taken, obs.TakenUnknown = map[topology.CopyKey]bool{}, now.Sub(t.office) < takeValid+time.Second
	for key := range t.until {
		obs.Taken[key] = true
	}
}

// permitTake answers api.ActTake. The action stays on its host, so it costs no token.
func (l *Leader) permitTake(ctx context.Context, state *topology.State, a api.ActRequest) (api.Permit, error) {
	if a.N == nil {
		return api.Permit{}, refuse(api.CodeInvalid, a, "it names no copy")
	}
	ask := takeRequest{topology.CopyKey{App: a.App, N: *a.N}, make(chan string, 1)}
	if p, ok := state.Placement(ask.key); !ok || p.Host != a.Host {
		return api.Permit{}, refuse(api.CodeRejected, a, "the copy is not placed there")
	}
	ctx, cancel := context.WithTimeout(ctx, takeValid)
	defer cancel()
	select {
	case l.taken.asks <- ask:
	case <-ctx.Done():
		return api.Permit{}, &consensus.NotLeaderError{}
	}
	if why := <-ask.refusal; why != "" {
		return api.Permit{}, api.Errorf(api.CodeRejected, "%s", why)
	}
	return api.Permit{ValidMS: takeValid.Milliseconds(), Hosts: state.NumHosts()}, nil
}

// answerTake runs in the leader's loop, so that no decision and no other host counts on the copy meanwhile.
func (l *Leader) answerTake(state *topology.State, ask takeRequest) {
	why := "the planner of the leader has failed"
	_ = l.cfg.Guard.Do(partPlanner, state, func() { why = planner.Needed(state, l.Observations(state), ask.key) }) // the guard reports it
	if why == "" {                                                                                                 // the copies of a host that misses two reports count as down anyway
		l.taken.add(ask.key, time.Now().Add(takeValid+3*l.cfg.Mesh.Pace.Heartbeat()))
	}
	ask.refusal <- why
}
