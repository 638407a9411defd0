//go:build linux

package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/agent/api"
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

// leaderlessReflexStep leaves one host without a leader, and makes a copy there fail its requests. A reflex has to restart
// the copy, and a NATS subscriber has to get the event.
func (d *demo) leaderlessReflexStep(ctx context.Context) error {
	alive := slices.DeleteFunc(slices.Clone(d.mesh.hosts), func(h *localHost) bool { return !h.isAlive() })
	alone, other := alive[0], alive[1]
	st, err := d.webStatus(ctx, alone)
	if err != nil {
		return err
	}
	copies, err := processesOn(st, alone.name)
	if err != nil {
		return err
	}

	begun := time.Now()
	if err := other.kill(); err != nil {
		return err
	}
	if err := alone.awaitNoLeader(ctx); err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "the agent of %s is killed too: %s is alone, and has no leader", other.name, alone.name)
	if err := d.breakCopyAndAwaitRestart(ctx, alone, copies[0].copy); err != nil {
		return alone.wrapError(err)
	}

	// Deleting the apps needs a leader.
	if err := other.startAgent(); err != nil {
		return err
	}
	_, err = awaitMesh(ctx, alone, func(m api.Mesh) bool { return m.Leader != "" })
	return err
}

func (d *demo) breakCopyAndAwaitRestart(ctx context.Context, h *localHost, victim topology.CopyStatus) error {
	subscriber, err := nats.Connect(fmt.Sprint("nats://127.0.0.1:", h.ports.nats))
	if err != nil {
		return fmt.Errorf("connect to NATS: %w", err)
	}
	defer subscriber.Close()
	subject := "ganglion." + d.mesh.name + ".reflex." + jamRuleName + ".*.fired"
	fired, err := subscriber.SubscribeSync(subject)
	if err == nil {
		err = subscriber.Flush()
	}
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", subject, err)
	}

	begun := time.Now()
	if _, err := callCopy(ctx, victim, jamPath); err == nil {
		return fmt.Errorf("%s still serves after %s", victim.ID, jamPath)
	}
	d.narrator.printAction("%s now fails its requests and logs %q, but passes its check.", victim.ID, jamLine)
	pid, err := awaitNewProcess(ctx, victim)
	if err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "the rule %s restarted it: pid %d answers", jamRuleName, pid)

	message, err := fired.NextMsgWithContext(ctx)
	if err != nil {
		return fmt.Errorf("wait for an event on %s: %w", subject, err)
	}
	var event struct{ Data events.ReflexFired }
	if err := json.Unmarshal(message.Data, &event); err != nil {
		return fmt.Errorf("read the event on %s: %w", message.Subject, err)
	}
	d.narrator.printObservation(time.Since(begun), "a NATS subscriber got %s", message.Subject)
	d.narrator.printDetails([]string{fmt.Sprintf("%s on %s: %s", event.Data.Action, event.Data.Target, event.Data.Result)})
	return nil
}
