//go:build linux

package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// demoApp returns the spec of the "web" app, whose copies run this binary.
func (d *demo) demoApp(count int) intent.App {
	return intent.App{
		Name: "web", Count: &count, After: []string{store.Name()},
		Run:    intent.Run{Command: []string{d.mesh.bin, workloadCommand}, Env: map[string]string{storeVariable: store.Addr("http")}},
		Ports:  map[string]intent.Port{"http": {}},
		Checks: []intent.Check{{Type: intent.CheckHTTP, Path: "/healthz", Every: 500 * intent.Millisecond}},
		Update: intent.Update{HealthyFor: intent.Second, Parallel: 3},
		Stop:   intent.Stop{Grace: 2 * intent.Second, Delay: 100 * intent.Millisecond},

		Reflexes: []intent.Reflex{restartWhenJammedRule()},
	}
}

// joinStep starts the agents, and waits until all hosts see each other and each is a voter.
func (d *demo) joinStep(ctx context.Context) error {
	begun := time.Now()
	if err := d.mesh.formMesh(ctx); err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "h1 created mesh demo; h2 and h3 joined through it with a token")

	for _, h := range d.mesh.hosts {
		if err := h.awaitHosts(ctx, len(d.mesh.hosts)); err != nil {
			return err
		}
	}
	d.narrator.printObservation(time.Since(begun), "every host sees all three alive")

	m, err := awaitMesh(ctx, d.mesh.hosts[0], func(m api.Mesh) bool { return m.Leader != "" && len(m.Voters) == 3 })
	if err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "%s leads; %s vote, so that any one of them may be lost", m.Leader, strings.Join(m.Voters, ", "))
	return nil
}

// applyChange is the committed change that an apply returns.
type applyChange = client.Change[api.ApplyResponse]

// applyApps applies apps through h, and returns how long it took until a leader accepted
// them.
func (d *demo) applyApps(ctx context.Context, h *localHost, apps ...intent.App) (*applyChange, time.Duration, error) {
	begun := time.Now()
	for {
		change, err := h.client.Apply(ctx, client.Declaration{Intents: intent.Intents{Apps: apps}})
		if err == nil {
			return change, time.Since(begun), nil
		}
		if !client.Transient(err) || !sleep.For(ctx, 20*time.Millisecond) {
			return nil, 0, h.wrapError(fmt.Errorf("declare %s: %w", apps[0].Name, err))
		}
	}
}

// awaitSteady waits until the change has rolled out. It then gets the list of copies from the given host, and checks that
// each copy answers at its port with the listed pid.
func (d *demo) awaitSteady(ctx context.Context, h *localHost, change *applyChange) (topology.AppStatus, error) {
	if _, err := change.Wait(ctx, stepTimeout); err != nil {
		return topology.AppStatus{}, err
	}
	st, err := d.webStatus(ctx, h)
	if err != nil {
		return st, err
	}
	d.trackResources(st)
	for _, cp := range st.Copies {
		if err := checkCopyAnswers(ctx, cp); err != nil {
			return st, err
		}
	}
	return st, nil
}

// trackResources records the ports and cgroups of the copies, so that the cleanup can check that none is left.
func (d *demo) trackResources(st topology.AppStatus) {
	for _, cp := range st.Copies {
		if g := cgroupDirOfCopy(cp.Pid); g != "" {
			d.cgroups[g], d.cgroups[filepath.Dir(g)] = true, true
		}
		for _, port := range cp.Ports {
			d.usedPorts[port] = true
		}
	}
}

// applyStep declares the apps "web" and "store", and waits until "web" is ready.
func (d *demo) applyStep(ctx context.Context) error {
	begun := time.Now()
	change, took, err := d.applyApps(ctx, d.mesh.hosts[0], d.demoApp(3), backendAppSteps{d}.app())
	if err != nil {
		return err
	}
	d.narrator.printObservation(took, "the leader committed them, as revision %d", change.Response.Revision)
	st, err := d.awaitSteady(ctx, d.mesh.hosts[0], change)
	if err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "three copies of web have passed their checks for 1 s, and answer")
	d.narrator.printDetails(placementLines(st))
	return backendAppSteps{d}.trackResources(ctx, d.mesh.hosts[0])
}

// placementLines lists each copy with its host.
func placementLines(st topology.AppStatus) []string {
	var out []string
	for _, cp := range st.Copies {
		out = append(out, cp.ID+" on "+cp.Host)
	}
	return out
}

// killCopyStep kills a copy, and watches its port until another process answers there.
func (d *demo) killCopyStep(ctx context.Context) error {
	st, err := d.webStatus(ctx, d.mesh.hosts[0])
	if err != nil {
		return err
	}

	victim := st.Copies[len(st.Copies)-1]
	begun := time.Now()
	if err := syscall.Kill(victim.Pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill %s (pid %d): %w", victim.ID, victim.Pid, err)
	}
	pid, err := awaitNewProcess(ctx, victim)
	if err != nil {
		return d.hostByName(victim.Host).wrapError(err)
	}

	took := time.Since(begun)
	e, err := d.awaitRestartEvent(ctx, victim, pid)
	if err != nil {
		return d.hostByName(victim.Host).wrapError(err)
	}

	d.narrator.printAction("SIGKILL to pid %d, which is %s on %s.", victim.Pid, victim.ID, victim.Host)
	d.narrator.printObservation(time.Duration(e.AfterUS)*time.Microsecond, "its agent restarted it by itself, asking nobody (event restarted)")
	d.narrator.printObservation(took, "pid %d answers at the same port, counted from the kill", pid)
	return nil
}

// awaitRestartEvent waits for the "restarted" event that carries the copy's new pid, and returns it.
func (d *demo) awaitRestartEvent(ctx context.Context, cp topology.CopyStatus, newPid int) (events.AppRestarted, error) {
	query := client.EventOptions{Since: time.Minute, Filter: strings.ReplaceAll("app/"+cp.ID, "/", ".") + ".restarted"}
	for {
		var err error
		for e, failed := range d.hostByName(cp.Host).client.Local().Events(ctx, query) {
			p, _ := e.Payload() // p is nil after an error
			if r, ok := p.(*events.AppRestarted); ok && r.Pid == newPid {
				return *r, nil
			}
			err = failed
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return events.AppRestarted{}, fmt.Errorf("no event records the restart of %s as pid %d (%w)", cp.ID, newPid, cmp.Or(err, ctx.Err()))
		}
	}
}

// killLeaderStep kills the leader's agent, checks that a new leader accepts a change, and restarts the killed agent.
func (d *demo) killLeaderStep(ctx context.Context) error {
	m, err := awaitMesh(ctx, d.mesh.hosts[0], func(m api.Mesh) bool { return m.Leader != "" })
	if err != nil {
		return err
	}
	old, other := d.hostByName(m.Leader), d.hostOtherThan(m.Leader)
	before, err := d.webStatus(ctx, other)
	if err != nil {
		return err
	}
	kept, err := processesOn(before, old.name)
	if err != nil {
		return err
	}

	if err := old.kill(); err != nil {
		return err
	}
	d.narrator.printAction("kill -9 of the agent of %s. At once %s is asked for a fourth copy.", old.name, other.name)
	change, took, err := d.applyApps(ctx, other, d.demoApp(4))
	if err != nil {
		return err
	}
	now, err := awaitMesh(ctx, other, func(m api.Mesh) bool { return m.Leader != "" && m.Leader != old.name })
	if err != nil {
		return err
	}
	d.narrator.printObservation(took, "%s was elected and committed the change", now.Leader)

	if err := kept.checkStillRunning(ctx); err != nil {
		return err
	}
	d.narrator.printObservation(0, "what runs on %s never stopped", old.name)
	d.narrator.printDetails(kept.pidLines())
	return d.restartKilledAgent(ctx, old, change, kept)
}

// restartKilledAgent restarts a killed agent, and checks that it adopts its running copies.
func (d *demo) restartKilledAgent(ctx context.Context, old *localHost, change *applyChange, kept processes) error {
	begun := time.Now()
	if err := old.startAgent(); err != nil {
		return err
	}
	if err := old.awaitAgent(ctx); err != nil {
		return err
	}
	if err := old.awaitAdoption(ctx, kept); err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "the agent of %s came back and adopted it: the same pids", old.name)

	st, err := d.awaitSteady(ctx, old, change)
	if err != nil {
		return err
	}
	if err := errors.Join(kept.checkStillRunning(ctx), kept.checkListedAsReady(st)); err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "all four copies run and answer")
	d.narrator.printDetails(placementLines(st))
	return nil
}

// awaitAdoption waits until this host's local status shows the copies with their former pids.
func (h *localHost) awaitAdoption(ctx context.Context, kept processes) error {
	for {
		list, err := h.client.Local().Apps(ctx, "web")
		if err == nil {
			err = errors.New("the agent reports no app")
			if len(list) > 0 {
				err = kept.checkListedAsReady(list[0])
			}
		}
		if err == nil {
			return nil
		}
		if !sleep.For(ctx, 10*time.Millisecond) {
			return h.wrapError(fmt.Errorf("the agent did not adopt its copies: %w", err))
		}
	}
}

// killHostStep kills a host other than the leader, with all its copies, and checks that they are replaced elsewhere.
func (d *demo) killHostStep(ctx context.Context) error {
	m, err := awaitMesh(ctx, d.mesh.hosts[0], func(m api.Mesh) bool { return m.Leader != "" && len(m.Voters) == 3 })
	if err != nil {
		return err
	}
	other := d.hostByName(m.Leader)
	before, err := d.webStatus(ctx, other)
	if err != nil {
		return err
	}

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

	st, err := d.awaitReplacement(ctx, other, lost.name, before.Want)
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
	return backendAppSteps{d}.checkRequestsDuringHostLoss(ctx, other, stopCalls())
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

// awaitReplacement waits until the "web" app has recovered from the loss of a host. The wanted number of copies must be
// ready on the remaining hosts, and each must answer a probe.
func (d *demo) awaitReplacement(ctx context.Context, h *localHost, lostHost string, want int) (topology.AppStatus, error) {
	for {
		st, err := d.webStatus(ctx, h)
		if err == nil {
			d.trackResources(st)
			err = checkReadyElsewhere(ctx, st, lostHost, want)
		}
		if err == nil {
			return st, nil
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return st, h.wrapError(fmt.Errorf("the work of %s does not run elsewhere in time: %w", lostHost, err))
		}
	}
}

func checkReadyElsewhere(ctx context.Context, st topology.AppStatus, lostHost string, want int) error {
	if len(st.Copies) != want {
		return fmt.Errorf("%d copies instead of %d", len(st.Copies), want)
	}
	for _, cp := range st.Copies {
		if cp.Host == lostHost || !cp.Ready {
			return errors.New(statustext.Copy(cp))
		}
		if err := checkCopyAnswers(ctx, cp); err != nil {
			return err
		}
	}
	return nil
}

// deleteStep removes the apps and waits until their copies have ended.
func (d *demo) deleteStep(ctx context.Context) error {
	begun := time.Now()
	h := d.mesh.hosts[slices.IndexFunc(d.mesh.hosts, (*localHost).isAlive)]
	if err := (backendAppSteps{d}).trackResources(ctx, h); err != nil {
		return err
	}

	apps := []string{"web", store.Name()}
	if d.autoscalerApplied {
		if err := h.client.Live().Delete(ctx, liveSet); err != nil {
			return h.wrapError(err)
		}
		apps = append(apps, "worker", "queue")
	}

	for _, app := range apps {
		change, err := h.client.Delete(ctx, app)
		if err == nil {
			_, err = change.Wait(ctx, 10*time.Second)
		}
		if err != nil {
			return h.wrapError(fmt.Errorf("delete %s: %w", app, err))
		}
	}
	d.narrator.printObservation(time.Since(begun), "the apps were deleted and their copies have ended")
	return nil
}

// webStatus asks the given host for the status of the "web" app.
func (d *demo) webStatus(ctx context.Context, h *localHost) (topology.AppStatus, error) {
	st, err := h.client.Status(ctx, "web")
	if err != nil {
		return st, h.wrapError(err)
	}
	return st, nil
}

func (d *demo) hostByName(name string) *localHost {
	for _, h := range d.mesh.hosts {
		if h.name == name {
			return h
		}
	}
	return d.mesh.hosts[0]
}

func (d *demo) hostOtherThan(name string) *localHost {
	for _, h := range d.mesh.hosts {
		if h.name != name {
			return h
		}
	}
	return nil
}
