package ingress

import (
	"context"
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
)

// Requests returns the requests to an app that the process has stored. A new process begins with none. A host without an
// ingress has none.
func (m *Manager) Requests(ctx context.Context, app string) (proxy.Records, error) {
	s := m.state()
	switch {
	case m.cfg.Driver == nil && m.cfg.Requests != nil:
		return m.cfg.Requests(app), nil
	case m.cfg.Driver == nil || !s.wanted && !s.ready:
		return nil, nil
	case !s.ready:
		return nil, errors.New("read the requests of the ingress: it is not ready (ganglion hosts)")
	}

	select {
	case m.fetching <- struct{}{}:
		defer func() { <-m.fetching }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	a, err := callProcess(ctx, m.cfg.Dir, s.slot, controlRequest{RequestsOf: app})
	if err != nil {
		return nil, fmt.Errorf("read the requests of the ingress: %w", err)
	}
	if a.Requests == nil {
		return nil, errors.New("read the requests of the ingress: its process is of an earlier release, and is not replaced yet (ganglion hosts)")
	}
	return a.Requests, nil
}
