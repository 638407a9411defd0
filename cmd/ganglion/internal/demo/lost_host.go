//go:build linux

package demo

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// killHostStep kills a host other than the leader, with all its copies, and checks that they are replaced elsewhere.
func (d *demo) killHostStep(ctx context.Context) error {
	m, err := awaitMesh(ctx, d.mesh.hosts[0], func(m api.Mesh) bool { return m.Leader != "" && len(m.Voters) == 3 })
	if err != nil {
		return err
	}
	other := d.hostByName(m.Leader)
	before, err := d.awaitReady(ctx, other, "web")
	if err != nil {
		return err
	}
	d.disconnectPolicy = intent.DisconnectReplace
	if _, _, err := d.applyApps(ctx, other, d.demoApp(before.Want), backendAppSteps{d}.app()); err != nil {
		return err
	}
	d.narrator.printAction("The apps now ask to replace the copies of a lost host. A busy machine notices the loss later.")

	lost := d.busiestFollower(before, m.Leader)
	var rest processes
	gone := map[string]bool{}
	for _, h := range d.mesh.hosts {
		on, err := processesOn(before, h.name)
		if err != nil {
			return err
		}
		if h == lost {
			for _, p := range on {
				gone[p.copy.ID] = true
			}
			continue
		}
		rest = append(rest, on...)
	}

	stopCalls := startCallingBackendApp(ctx, rest)
	defer stopCalls()
	begun := time.Now()
	if err := errors.Join(lost.kill(), killProcesses(lost.dir)); err != nil {
		return lost.wrapError(err)
	}
	d.narrator.printAction("%s is gone, with %s and a copy of store.", lost.name, strings.Join(slices.Sorted(maps.Keys(gone)), ", "))

	// The copies of the lost host have ended, so only their successors can answer.
	st, err := d.awaitReady(ctx, other, "web")
	if err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "what it ran runs elsewhere, and answers")
	d.narrator.printDetails(placementLines(st))

	if err := errors.Join(rest.checkStillRunning(ctx), rest.checkListedAsReady(st)); err != nil {
		return err
	}
	d.narrator.printObservation(0, "the other copies were not touched")
	d.narrator.printDetails(rest.pidLines())
	if err := (backendAppSteps{d}).checkRequestsDuringHostLoss(stopCalls()); err != nil {
		return err
	}
	_, err = d.awaitReady(ctx, other, store.Name())
	return err
}

// busiestFollower returns the host with the most copies, apart from the leader.
func (d *demo) busiestFollower(st topology.AppStatus, leader string) *localHost {
	count := map[string]int{}
	for _, cp := range st.Copies {
		count[cp.Host]++
	}
	hosts := slices.DeleteFunc(slices.Clone(d.mesh.hosts), func(h *localHost) bool { return h.name == leader })
	return slices.MaxFunc(hosts, func(a, b *localHost) int { return count[a.name] - count[b.name] })
}
