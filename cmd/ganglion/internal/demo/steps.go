//go:build linux

package demo

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// slowMachineLimit is the time that the apps allow a check, a start and an update. With the defaults, a busy machine
// would restart copies that the demo expects to stay.
const slowMachineLimit = intent.Duration(StallTimeout)

// demoApp returns the spec of the "web" app, whose copies run this binary.
func (d *demo) demoApp(count int) intent.App {
	return intent.App{
		Name: "web", Count: &count, After: []string{store.Name()},
		Run:    intent.Run{Command: []string{d.mesh.bin, workloadCommand}, Env: map[string]string{storeVariable: store.Addr("http")}},
		Ports:  map[string]intent.Port{"http": {}},
		Checks: []intent.Check{{Type: intent.CheckHTTP, Path: "/healthz", Every: 500 * intent.Millisecond, Timeout: slowMachineLimit, Grace: slowMachineLimit}},
		Update: intent.Update{HealthyFor: intent.Second, Parallel: 3, Deadline: slowMachineLimit},
		Stop:   intent.Stop{Grace: 2 * intent.Second, Delay: 100 * intent.Millisecond},

		Disconnect: intent.Disconnect{Policy: d.disconnectPolicy},
		Reflexes:   []intent.Reflex{restartWhenJammedRule()},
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
func (d *demo) applyApps(ctx context.Context, h *localHost, apps ...intent.App) (change *applyChange, took time.Duration, err error) {
	begun := time.Now()
	err = h.await(ctx, "declare "+apps[0].Name, func() (err error) {
		change, err = h.client.Apply(ctx, client.Declaration{Intents: intent.Intents{Apps: apps}})
		return finalUnlessTransient(err)
	})
	return change, time.Since(begun), err
}

// awaitSteady waits until the change has rolled out, and returns the status of the app from awaitReady.
func (d *demo) awaitSteady(ctx context.Context, h *localHost, change *applyChange, app string) (topology.AppStatus, error) {
	if err := awaitChange(ctx, h, "roll out "+app, change); err != nil {
		return topology.AppStatus{}, err
	}
	return d.awaitReady(ctx, h, app)
}

// awaitReady waits until all copies of an app are ready, and each answers at its port with the listed pid.
func (d *demo) awaitReady(ctx context.Context, h *localHost, app string) (st topology.AppStatus, err error) {
	err = h.await(ctx, "wait for the copies of "+app, func() (err error) {
		if st, err = h.client.Status(ctx, app); err != nil {
			return err
		}
		d.trackResources(st)
		return checkAllReady(ctx, st)
	})
	return st, err
}

func checkAllReady(ctx context.Context, st topology.AppStatus) error {
	if len(st.Copies) != st.Want {
		return fmt.Errorf("%d copies instead of %d", len(st.Copies), st.Want)
	}
	for _, cp := range st.Copies {
		if !cp.Ready {
			return errors.New(statustext.Copy(cp))
		}
		if err := checkCopyAnswers(ctx, cp); err != nil {
			return err
		}
	}
	return nil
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
	st, err := d.awaitSteady(ctx, d.mesh.hosts[0], change, "web")
	if err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "three copies of web have passed their checks for 1 s, and answer")
	d.narrator.printDetails(placementLines(st))
	return nil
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
	st, err := d.awaitReady(ctx, d.mesh.hosts[0], "web")
	if err != nil {
		return err
	}

	victim := st.Copies[len(st.Copies)-1]
	begun := time.Now()
	if err := syscall.Kill(victim.Pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill %s (pid %d): %w", victim.ID, victim.Pid, err)
	}
	pid, err := d.hostByName(victim.Host).awaitNewProcess(ctx, victim)
	if err != nil {
		return err
	}

	took := time.Since(begun)
	e, err := d.hostByName(victim.Host).awaitRestartEvent(ctx, victim, pid)
	if err != nil {
		return err
	}

	d.narrator.printAction("SIGKILL to pid %d, which is %s on %s.", victim.Pid, victim.ID, victim.Host)
	d.narrator.printObservation(time.Duration(e.AfterUS)*time.Microsecond, "its agent restarted it by itself, asking nobody (event restarted)")
	d.narrator.printObservation(took, "pid %d answers at the same port, counted from the kill", pid)
	return nil
}

// awaitRestartEvent waits for the "restarted" event that carries the copy's new pid, and returns it.
func (h *localHost) awaitRestartEvent(ctx context.Context, cp topology.CopyStatus, newPid int) (restart events.AppRestarted, err error) {
	query := client.EventOptions{Since: time.Hour, Filter: strings.ReplaceAll("app/"+cp.ID, "/", ".") + ".restarted"}
	err = h.await(ctx, "find the restart of "+cp.ID, func() error {
		for e, err := range h.client.Local().Events(ctx, query) {
			if err != nil {
				return err
			}
			p, _ := e.Payload() // p is nil after an error
			if r, ok := p.(*events.AppRestarted); ok && r.Pid == newPid {
				restart = *r
				return nil
			}
		}
		return fmt.Errorf("no event has pid %d", newPid)
	})
	return restart, err
}

// deleteStep removes the apps and waits until their copies have ended.
func (d *demo) deleteStep(ctx context.Context) error {
	begun := time.Now()
	h := d.firstAliveHost()
	apps := []string{"web", store.Name()}
	if d.autoscalerApplied {
		if err := h.awaitDeletion(ctx, liveSet, func() error { return h.client.Live().Delete(ctx, liveSet) }); err != nil {
			return err
		}
		apps = append(apps, "worker", "queue")
	}

	for _, app := range apps {
		if err := h.deleteApp(ctx, app); err != nil {
			return err
		}
	}
	d.narrator.printObservation(time.Since(begun), "their copies have ended")
	return nil
}

// deleteApp deletes an app, and waits until its copies have ended.
func (h *localHost) deleteApp(ctx context.Context, app string) error {
	var change *applyChange
	err := h.awaitDeletion(ctx, app, func() (err error) {
		change, err = h.client.Delete(ctx, app)
		return err
	})
	if err != nil || change == nil {
		return err
	}
	return h.await(ctx, "end the copies of "+app, func() error {
		_, err := change.Wait(ctx, StallTimeout)
		if unknown, ok := errors.AsType[*client.ChangeError](err); ok && len(unknown.App.Orphans) > 0 {
			return nil // the lost host confirms nothing, and the demo has killed its copies
		}
		return err
	})
}

// awaitDeletion repeats a deletion whose outcome is unknown. If the repetition finds nothing, the first try has succeeded.
func (h *localHost) awaitDeletion(ctx context.Context, name string, request func() error) error {
	return h.await(ctx, "delete "+name, func() error {
		err := request()
		if answer, ok := errors.AsType[*api.Error](err); ok && answer.Code == api.CodeNotFound {
			return nil
		}
		return finalUnlessTransient(err)
	})
}

func (d *demo) firstAliveHost() *localHost {
	return d.mesh.hosts[slices.IndexFunc(d.mesh.hosts, (*localHost).isAlive)]
}

func (d *demo) hostByName(name string) *localHost {
	for _, h := range d.mesh.hosts {
		if h.name == name {
			return h
		}
	}
	return d.mesh.hosts[0]
}
