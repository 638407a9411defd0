//go:build linux

package demo

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	// A request to jamPath makes a copy log jamLine and fail all requests except its health check.
	jamPath = "/jam"
	jamLine = "too many open files"

	jamRuleName = "jammed"
)

// restartWhenJammedRule returns the reflex that restarts a copy of web when it logs jamLine.
func restartWhenJammedRule() intent.Reflex {
	return intent.Reflex{Name: jamRuleName, Output: jamLine, When: "output.matches_1m > 0", Act: []intent.Action{{Op: "restart"}}}
}

// subscribe subscribes to a subject at the NATS server of this host. The caller closes the connection.
func (h *localHost) subscribe(ctx context.Context, subject string) (conn *nats.Conn, subscription *nats.Subscription, err error) {
	err = h.await(ctx, "subscribe to "+subject, func() (err error) {
		if conn, err = nats.Connect(fmt.Sprint("nats://127.0.0.1:", h.ports.nats)); err != nil {
			return err
		}
		if subscription, err = conn.SubscribeSync(subject); err == nil {
			err = conn.Flush()
		}
		if err != nil {
			conn.Close()
		}
		return err
	})
	return conn, subscription, err
}

// breakCopyAndAwaitRestart makes a copy fail its requests, and waits for the restart by the rule and for the rule's event.
// It returns the copy's new pid.
func (d *demo) breakCopyAndAwaitRestart(ctx context.Context, h *localHost, victim topology.CopyStatus) (newPid int, err error) {
	subject := "ganglion." + d.mesh.name + ".reflex." + jamRuleName + ".*.fired"
	subscriber, fired, err := h.subscribe(ctx, subject)
	if err != nil {
		return 0, err
	}
	defer subscriber.Close()

	begun := time.Now()
	if _, err := callCopy(ctx, victim, jamPath); err == nil {
		return 0, fmt.Errorf("%s still serves after %s", victim.ID, jamPath)
	}
	d.narrator.printAction("%s now fails its requests and logs %q, but passes its check.", victim.ID, jamLine)
	pid, err := h.awaitNewProcess(ctx, victim)
	if err != nil {
		return 0, err
	}
	d.narrator.printObservation(time.Since(begun), "the rule %s restarted it: pid %d answers", jamRuleName, pid)

	message, err := fired.NextMsgWithContext(ctx)
	if err != nil {
		return 0, fmt.Errorf("wait for an event on %s: %w", subject, cmp.Or(context.Cause(ctx), err))
	}
	var event struct{ Data events.ReflexFired }
	if err := json.Unmarshal(message.Data, &event); err != nil {
		return 0, fmt.Errorf("read the event on %s: %w", message.Subject, err)
	}
	d.narrator.printObservation(time.Since(begun), "a NATS subscriber got %s", message.Subject)
	d.narrator.printDetails([]string{fmt.Sprintf("%s on %s: %s", event.Data.Action, event.Data.Target, event.Data.Result)})
	return pid, nil
}
