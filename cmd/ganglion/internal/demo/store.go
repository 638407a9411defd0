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

// store is the demo's second app. The app "web" calls it at its service address.
const store intent.AppRef = "store"

// storeVariable is the environment variable that gives the app "web" the address of the app "store".
const storeVariable = "STORE"

// backendAppSteps runs the parts of the demo that involve the backend app, which is named "store".
type backendAppSteps struct{ demo *demo }

func (s backendAppSteps) app() intent.App {
	app := s.demo.demoApp(len(s.demo.mesh.hosts))
	app.Name, app.After, app.Run.Env = store.Name(), nil, nil
	return app
}

// loadBalancingStep makes a copy of the app "web" call the service address of the app "store", until every copy of "store" has
// answered.
func (s backendAppSteps) loadBalancingStep(ctx context.Context) error {
	d := s.demo
	if _, err := d.awaitReady(ctx, d.mesh.hosts[0], store.Name()); err != nil {
		return err
	}
	web, err := d.awaitReady(ctx, d.mesh.hosts[0], "web")
	if err != nil {
		return err
	}

	d.narrator.printAction("web has %s = %q, and started after store.", storeVariable, store.Addr("http"))
	caller, hosts, begun := web.Copies[0], map[string]bool{}, time.Now()
	err = d.hostByName(caller.Host).await(ctx, caller.ID+" calls store", func() error {
		r, err := callCopy(ctx, caller, storePath)
		if err != nil {
			return err
		}
		if hosts[r.Host] = true; len(hosts) < len(d.mesh.hosts) {
			return fmt.Errorf("only %d copies have answered", len(hosts))
		}
		return nil
	})
	if err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "%s has reached all three copies of store at that one address", caller.ID)
	return nil
}

// backendCallCounts counts the requests from the app "web" to the app "store" during the loss of a host.
type backendCallCounts struct {
	made, failed int
	lastErr      error
}

// startCallingBackendApp makes the given copies of the app "web" take turns in calling the app "store", until the returned function is
// called.
func startCallingBackendApp(ctx context.Context, callers processes) (stop func() backendCallCounts) {
	calling, cancel := context.WithCancel(ctx)
	var calls backendCallCounts
	var loop sync.WaitGroup
	loop.Go(func() {
		for ; sleep.For(calling, 5*time.Millisecond); calls.made++ {
			if _, err := callCopy(ctx, callers[calls.made%len(callers)].copy, storePath); err != nil {
				calls.failed, calls.lastErr = calls.failed+1, err
			}
		}
	})
	return func() backendCallCounts {
		cancel()
		loop.Wait()
		return calls
	}
}

// checkRequestsDuringHostLoss returns an error if more than one request to the backend app failed during the loss of a host. One failure is
// allowed, because a request may have been in flight on the killed copy.
func (s backendAppSteps) checkRequestsDuringHostLoss(calls backendCallCounts) error {
	if calls.failed > 1 {
		return fmt.Errorf("%d of %d calls of web to store failed; the last: %w", calls.failed, calls.made, calls.lastErr)
	}
	s.demo.narrator.printObservation(0, "meanwhile web called store %d times, and %d calls failed", calls.made, calls.failed)
	return nil
}
