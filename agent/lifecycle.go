package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
)

// service is a part of the agent with its own goroutine. run blocks until ctx ends or the part fails.
type service struct {
	name string
	run  func(ctx context.Context) error
}

// runServices starts the services in order and blocks until ctx ends or one fails. It then
// stops them in reverse order, one at a time, and returns the first failure.
func runServices(ctx context.Context, log *slog.Logger, services []service) error {
	type ended struct {
		name string
		err  error
	}
	failed := make(chan ended, len(services))
	type running struct {
		service
		cancel context.CancelFunc
		done   chan struct{}
	}
	started := make([]running, 0, len(services))

	for _, s := range services {
		sctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		r := running{service: s, cancel: cancel, done: make(chan struct{})}
		started = append(started, r)
		go func() {
			defer close(r.done)
			err := r.run(sctx)
			if sctx.Err() == nil {
				if err == nil {
					err = errors.New("ended by itself")
				}
				failed <- ended{r.name, err}
			}
		}()
	}

	var first error
	select {
	case <-ctx.Done():
	case e := <-failed:
		first = fmt.Errorf("%s: %w", e.name, e.err)
		if errors.Is(e.err, leaving.ErrLeft) || errors.Is(e.err, clones.ErrIdentityGivenUp) || errors.Is(e.err, errRenamed) || errors.Is(e.err, ErrSettings) {
			break
		}
		log.Error("a part of the agent cannot go on", "part", e.name, "error", e.err)
	}

	for i := len(started) - 1; i >= 0; i-- {
		begun := time.Now()
		started[i].cancel()
		<-started[i].done
		log.Debug("stopped", "part", started[i].name, "took", time.Since(begun))
	}
	return first
}

// serveHTTP runs srv on l until ctx ends, and then gives open requests one second to finish.
func serveHTTP(ctx context.Context, l net.Listener, srv *http.Server) error {
	done := make(chan error, 1)
	go func() { done <- srv.Serve(l) }()
	select {
	case err := <-done:
		return fmt.Errorf("serve API: %w", err)
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if srv.Shutdown(grace) != nil {
		srv.Close()
	}
	<-done
	return nil
}

// closers closes resources in reverse order of opening.
type closers []func() error

func (c *closers) add(f func() error) { *c = append(*c, f) }

func (c closers) close() {
	for i := len(c) - 1; i >= 0; i-- {
		c[i]() //nolint:errcheck // another error is being returned
	}
}
