//go:build linux

package demo

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// store is the second app of the demo, which web calls by its service address.
const store intent.AppRef = "store"

// storeVariable holds the address of store in the environment of web.
const storeVariable = "STORE"

// demoStore runs the parts of the demo that concern the app store.
type demoStore struct{ demo *demo }

func (s demoStore) app() intent.App {
	app := s.demo.demoApp(len(s.demo.mesh.hosts))
	app.Name, app.After, app.Run.Env = store.Name(), nil, nil
	return app
}

// serviceStep has a copy of web call the service address of store until each copy of store has answered.
func (s demoStore) serviceStep(ctx context.Context) error {
	d := s.demo
	web, err := d.webStatus(ctx, d.mesh.hosts[0])
	if err != nil {
		return err
	}

	d.narrator.printAction("web has %s = %q, and started after store.", storeVariable, store.Addr("http"))
	caller, hosts, begun := web.Copies[0], map[string]bool{}, time.Now()
	for len(hosts) < len(d.mesh.hosts) {
		r, err := callCopy(ctx, caller, storePath)
		if err != nil {
			return d.hostByName(caller.Host).wrapError(fmt.Errorf("%s calls store: %w", caller.ID, err))
		}
		hosts[r.Host] = true
	}
	d.narrator.printObservation(time.Since(begun), "%s has reached all three copies of store at that one address", caller.ID)
	return nil
}

// storeCalls counts the calls of web to store while a host is lost.
type storeCalls struct {
	made, failed int
	last         error
}

// callStore has the copies of web in callers call store, one call at a time, until the returned
// function is called.
func callStore(ctx context.Context, callers processes) (stop func() storeCalls) {
	calling, cancel := context.WithCancel(ctx)
	var calls storeCalls
	var loop sync.WaitGroup
	loop.Go(func() {
		for ; sleep.For(calling, 5*time.Millisecond); calls.made++ {
			if _, err := callCopy(ctx, callers[calls.made%len(callers)].copy, storePath); err != nil {
				calls.failed, calls.last = calls.failed+1, err
			}
		}
	})
	return func() storeCalls {
		cancel()
		loop.Wait()
		return calls
	}
}

// checkCalls checks the calls to store during the loss of a host. It allows one failure: the call that the lost copy was
// answering.
func (s demoStore) checkCalls(ctx context.Context, h *localHost, calls storeCalls) error {
	if calls.failed > 1 {
		return fmt.Errorf("%d of %d calls of web to store failed; the last: %w", calls.failed, calls.made, calls.last)
	}
	s.demo.narrator.printObservation(0, "meanwhile web called store %d times, and %d calls failed", calls.made, calls.failed)
	return s.trackResources(ctx, h)
}

// trackResources records the ports and cgroups of the copies of store for the check after the cleanup.
func (s demoStore) trackResources(ctx context.Context, h *localHost) error {
	st, err := h.client.Status(ctx, store.Name())
	if err != nil {
		return h.wrapError(err)
	}
	s.demo.trackResources(st)
	return nil
}
