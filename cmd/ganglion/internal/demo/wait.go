//go:build linux

package demo

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Start starts the mesh. It waits until every host sees all others, the leader hears from all, and the mesh has as many
// voters as its size calls for.
func (m *Mesh) Start(ctx context.Context) error {
	if err := m.formMesh(ctx); err != nil {
		return err
	}
	for _, h := range m.hosts {
		if err := h.awaitHosts(ctx, len(m.hosts)); err != nil {
			return err
		}
	}

	voters := 1
	switch n := len(m.hosts); {
	case n >= 7:
		voters = 5
	case n >= 3:
		voters = 3
	}
	_, err := awaitMesh(ctx, m.hosts[0], func(x api.Mesh) bool { return x.Leader != "" && len(x.Voters) >= voters })
	return err
}

// awaitHosts waits until both this host and the leader see n hosts alive.
func (h *localHost) awaitHosts(ctx context.Context, n int) error {
	for _, read := range []func(context.Context) ([]api.Host, error){h.client.Local().Hosts, h.client.Hosts} {
		for {
			hosts, err := read(ctx)
			alive := api.Alive(hosts)
			if err == nil && alive == n {
				break
			}
			if !sleep.For(ctx, 20*time.Millisecond) {
				return h.wrapError(fmt.Errorf("timed out with %d of %d hosts alive (%w)", alive, n, cmp.Or(err, ctx.Err())))
			}
		}
	}
	return nil
}

// awaitNoLeader waits until this host answers from its own state, because it reaches no leader.
func (h *localHost) awaitNoLeader(ctx context.Context) error {
	for {
		reads := h.client.Stale()
		_, err := reads.Mesh(ctx)
		if err == nil && reads.Leaderless != nil {
			return nil
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return h.wrapError(fmt.Errorf("the host still has a leader (%w)", cmp.Or(err, ctx.Err())))
		}
	}
}

// awaitMesh polls the given host until the status of the mesh satisfies the condition.
func awaitMesh(ctx context.Context, h *localHost, condition func(api.Mesh) bool) (api.Mesh, error) {
	for {
		m, err := h.client.Mesh(ctx)
		if err == nil && condition(m) {
			return m, nil
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return m, h.wrapError(fmt.Errorf("the mesh is not as expected in time: leader %q, voters %v (%w)", m.Leader, m.Voters, cmp.Or(err, ctx.Err())))
		}
	}
}
