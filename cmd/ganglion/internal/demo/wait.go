//go:build linux

package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// finalError is an error that does not pass with time, so await returns it at once.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// finalUnlessTransient marks the error of a request as final, unless the same request may succeed later.
func finalUnlessTransient(err error) error {
	if err == nil || client.Transient(err) {
		return err
	}
	return finalError{err}
}

// await calls check until it returns nil or a finalError, or until ctx ends. What names the awaited outcome in the error.
func (h *localHost) await(ctx context.Context, what string, check func() error) error {
	var last error
	for begun := time.Now(); ; {
		err := check()
		if _, final := errors.AsType[finalError](err); final {
			return h.wrapError(fmt.Errorf("%s: %w", what, err))
		}
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // the end of ctx may have cut this check short
			last = err
		}

		// The pause adds at most 2 % to a measured time, and leaves a slow machine its CPU.
		if !sleep.For(ctx, min(200*time.Microsecond+time.Since(begun)/50, 200*time.Millisecond)) {
			return h.wrapError(fmt.Errorf("%s: %w: %w", what, context.Cause(ctx), last))
		}
	}
}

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
	if _, err := awaitMesh(ctx, m.hosts[0], func(x api.Mesh) bool { return x.Leader != "" && len(x.Voters) >= voters }); err != nil {
		return err
	}
	for _, h := range m.hosts {
		if err := h.awaitNATSServers(ctx, voters); err != nil {
			return err
		}
	}
	return nil
}

// awaitNATSServers waits until this host knows n servers. A new voter starts its server up to a second late, and then closes
// the connections that it has relayed.
func (h *localHost) awaitNATSServers(ctx context.Context, n int) error {
	return h.await(ctx, "see the NATS servers", func() error {
		info, err := h.client.NATS(ctx)
		if err == nil && len(info.URLs) < n {
			err = fmt.Errorf("%d of %d run", len(info.URLs), n)
		}
		return err
	})
}

// awaitHosts waits until both this host and the leader see n hosts alive.
func (h *localHost) awaitHosts(ctx context.Context, n int) error {
	return h.await(ctx, "see all hosts", func() error {
		for _, read := range []func(context.Context) ([]api.Host, error){h.client.Local().Hosts, h.client.Hosts} {
			hosts, err := read(ctx)
			if err != nil {
				return err
			}
			if alive := statustext.CountAlive(hosts); alive != n {
				return fmt.Errorf("%d of %d are alive", alive, n)
			}
		}
		return nil
	})
}

// awaitNoLeader waits until this host answers from its own state, because it reaches no leader.
func (h *localHost) awaitNoLeader(ctx context.Context) error {
	return h.await(ctx, "notice the loss of the leader", func() error {
		reads := h.client.Stale()
		_, err := reads.Mesh(ctx)
		if err == nil && reads.Leaderless == nil {
			return errors.New("the host still has one")
		}
		return err
	})
}

// awaitMesh polls the given host until the status of the mesh satisfies the condition.
func awaitMesh(ctx context.Context, h *localHost, condition func(api.Mesh) bool) (m api.Mesh, err error) {
	err = h.await(ctx, "wait for the leader and the voters", func() (err error) {
		if m, err = h.client.Mesh(ctx); err == nil && !condition(m) {
			return fmt.Errorf("the leader is %q, and %v vote", m.Leader, m.Voters)
		}
		return err
	})
	return m, err
}

// awaitChange waits until a change is done. Wait gives up on some delays that a slow machine causes, such as a host that
// has not reported yet, so its errors are not final.
func awaitChange[R any](ctx context.Context, h *localHost, what string, change *client.Change[R]) error {
	return h.await(ctx, what, func() error {
		_, err := change.Wait(ctx, StallTimeout)
		return err
	})
}
