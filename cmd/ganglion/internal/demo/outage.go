//go:build linux

package demo

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// outage holds the three steps in which the agents are killed, one after the other, and return.
type outage struct {
	*demo
	copies map[*localHost]processes // of web; they must outlive their agents
	fourth *applyChange             // asks for a fourth copy of web
}

// killLeaderStep kills the leader's agent, and checks that a new leader accepts a change.
func (o *outage) killLeaderStep(ctx context.Context) error {
	before, err := o.awaitReady(ctx, o.mesh.hosts[0], "web")
	if err != nil {
		return err
	}
	o.copies = map[*localHost]processes{}
	for _, h := range o.mesh.hosts {
		if o.copies[h], err = processesOn(before, h.name); err != nil {
			return err
		}
	}

	old, err := o.killLeader(ctx)
	if err != nil {
		return err
	}
	other := o.firstAliveHost()
	o.narrator.printAction("kill -9 of the agent of %s. At once %s is asked for a fourth copy.", old.name, other.name)
	var took time.Duration
	if o.fourth, took, err = o.applyApps(ctx, other, o.demoApp(4)); err != nil {
		return err
	}
	elected, err := o.awaitLeader(ctx)
	if err != nil {
		return err
	}
	o.narrator.printObservation(took, "%s was elected and committed the change", elected.name)

	if err := o.copies[old].checkStillRunning(ctx); err != nil {
		return err
	}
	o.narrator.printObservation(0, "what runs on %s never stopped", old.name)
	o.narrator.printDetails(o.copies[old].pidLines())
	return nil
}

// awaitLeader returns the leader, as soon as it is a host whose agent runs.
func (o *outage) awaitLeader(ctx context.Context) (*localHost, error) {
	m, err := awaitMesh(ctx, o.firstAliveHost(), func(m api.Mesh) bool { return m.Leader != "" && o.hostByName(m.Leader).isAlive() })
	return o.hostByName(m.Leader), err
}

// killLeader kills the agent of the present leader, and returns its host.
func (o *outage) killLeader(ctx context.Context) (*localHost, error) {
	leader, err := o.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	return leader, leader.kill()
}

// leaderlessReflexStep leaves one host without a leader, and makes a copy there fail its requests. A reflex has to restart
// the copy, and a NATS subscriber has to get the event.
func (o *outage) leaderlessReflexStep(ctx context.Context) error {
	leader, err := o.killLeader(ctx)
	if err != nil {
		return err
	}
	begun, alone := time.Now(), o.firstAliveHost()
	if err := alone.awaitNoLeader(ctx); err != nil {
		return err
	}
	o.narrator.printObservation(time.Since(begun), "the agent of %s is killed too: %s is alone, and has no leader", leader.name, alone.name)

	victim := &o.copies[alone][0]
	if victim.copy.Pid, err = o.breakCopyAndAwaitRestart(ctx, alone, victim.copy); err != nil {
		return err
	}
	victim.start, err = processStartTime(victim.copy.Pid)
	return err
}

// returnStep kills the last agent, starts all three, and checks that they adopt their running copies.
//
// The last agent has seen two of three hosts fail, which has shut its failure gate. If it stayed and became the leader, the
// later steps would wait two minutes for the gate to open.
func (o *outage) returnStep(ctx context.Context) error {
	last := o.firstAliveHost()
	if err := last.kill(); err != nil {
		return last.wrapError(err)
	}
	var kept processes
	for _, h := range o.mesh.hosts {
		kept = append(kept, o.copies[h]...)
	}
	if err := kept.checkStillRunning(ctx); err != nil {
		return err
	}
	o.narrator.printObservation(0, "the agent of %s is killed too: no agent runs, and every copy answers", last.name)

	begun := time.Now()
	if err := o.mesh.StartAgents(ctx); err != nil {
		return err
	}
	for _, h := range o.mesh.hosts {
		if err := h.awaitAdoption(ctx, o.copies[h]); err != nil {
			return err
		}
	}
	o.narrator.printObservation(time.Since(begun), "three new agents adopted their copies: the same pids")

	st, err := o.awaitSteady(ctx, last, o.fourth, "web")
	if err != nil {
		return err
	}
	if err := errors.Join(kept.checkStillRunning(ctx), kept.checkListedAsReady(st)); err != nil {
		return err
	}
	o.narrator.printObservation(time.Since(begun), "the mesh has a leader again, and all four copies answer")
	o.narrator.printDetails(placementLines(st))
	return nil
}

// awaitAdoption waits until this host's local status shows the copies with their former pids.
func (h *localHost) awaitAdoption(ctx context.Context, kept processes) error {
	return h.await(ctx, "adopt the copies", func() error {
		list, err := h.client.Local().Apps(ctx, "web")
		if err != nil {
			return err
		}
		if len(list) == 0 {
			return errors.New("the agent reports no app")
		}
		return kept.checkListedAsReady(list[0])
	})
}
