//go:build linux

package demo

import (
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
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// demoApp is the app that the demo declares: copies of this binary.
func (d *demo) demoApp(count int) intent.App {
	return intent.App{
		Name: "web", Count: &count, After: []string{store.Name()},
		Run:    intent.Run{Command: []string{d.mesh.bin, workloadCommand}, Env: map[string]string{storeVariable: store.Addr("http")}},
		Ports:  map[string]intent.Port{"http": {}},
		Checks: []intent.Check{{Type: intent.CheckHTTP, Path: "/healthz", Every: 500 * intent.Millisecond}},
		Update: intent.Update{HealthyFor: intent.Second, Parallel: 3},
		Stop:   intent.Stop{Grace: 2 * intent.Second, Delay: 100 * intent.Millisecond},

		Reflexes: []intent.Reflex{jamRule()},
	}
}

// joinStep starts the agents and waits until all see all and each is a voter.
func (d *demo) joinStep(ctx context.Context) error {
	begun := time.Now()
	if err := d.mesh.form(ctx); err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "h1 created mesh demo; h2 and h3 joined through it with a token")
	for _, h := range d.mesh.hosts {
		if err := h.awaitHosts(ctx, len(d.mesh.hosts)); err != nil {
			return err
		}
	}
	d.narrator.seen(time.Since(begun), "every host sees all three alive")
	m, err := awaitMesh(ctx, d.mesh.hosts[0], func(m api.Mesh) bool { return m.Leader != "" && len(m.Voters) == 3 })
	if err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "%s leads; %s vote, so that any one of them may be lost", m.Leader, strings.Join(m.Voters, ", "))
	return nil
}

// applied is a committed apply.
type applied = client.Change[api.ApplyResponse]

// declare applies apps through h, and returns how long it took until a leader accepted
// them.
func (d *demo) declare(ctx context.Context, h *localHost, apps ...intent.App) (*applied, time.Duration, error) {
	begun := time.Now()
	for {
		change, err := h.client.Apply(ctx, client.Declaration{Intents: intent.Intents{Apps: apps}})
		if err == nil {
			return change, time.Since(begun), nil
		}
		if !client.Transient(err) || !pause.For(ctx, 20*time.Millisecond) {
			return nil, 0, h.blame(fmt.Errorf("declare %s: %w", apps[0].Name, err))
		}
	}
}

// settled waits until the app is steady as committed. Each copy that h reports must then
// answer at its port as the process that the mesh says it is.
func (d *demo) settled(ctx context.Context, h *localHost, change *applied) (topology.AppStatus, error) {
	if _, err := change.Wait(ctx, stepLimit); err != nil {
		return topology.AppStatus{}, err
	}
	st, err := d.status(ctx, h)
	if err != nil {
		return st, err
	}
	d.remember(st)
	for _, cp := range st.Copies {
		if err := answers(ctx, cp); err != nil {
			return st, err
		}
	}
	return st, nil
}

// remember records the ports and cgroups of the copies, for the final check.
func (d *demo) remember(st topology.AppStatus) {
	for _, cp := range st.Copies {
		if g := ownCgroup(cp.Pid); g != "" {
			d.groups[g], d.groups[filepath.Dir(g)] = true, true
		}
		for _, port := range cp.Ports {
			d.used[port] = true
		}
	}
}

// applyStep declares both apps.
func (d *demo) applyStep(ctx context.Context) error {
	begun := time.Now()
	change, took, err := d.declare(ctx, d.mesh.hosts[0], d.demoApp(3), demoStore{d}.app())
	if err != nil {
		return err
	}
	d.narrator.seen(took, "the leader committed them, as revision %d", change.Response.Revision)
	st, err := d.settled(ctx, d.mesh.hosts[0], change)
	if err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "three copies of web have passed their checks for 1 s, and answer")
	d.narrator.detail(places(st))
	return demoStore{d}.remember(ctx, d.mesh.hosts[0])
}

// places lists each copy with its host.
func places(st topology.AppStatus) []string {
	var out []string
	for _, cp := range st.Copies {
		out = append(out, cp.ID+" on "+cp.Host)
	}
	return out
}

// reflexStep kills a copy and watches its port until another process answers
// there.
func (d *demo) reflexStep(ctx context.Context) error {
	st, err := d.status(ctx, d.mesh.hosts[0])
	if err != nil {
		return err
	}
	victim := st.Copies[len(st.Copies)-1]
	begun := time.Now()
	if err := syscall.Kill(victim.Pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill %s (pid %d): %w", victim.ID, victim.Pid, err)
	}
	pid, err := successor(ctx, victim)
	if err != nil {
		return d.host(victim.Host).blame(err)
	}
	took := time.Since(begun)
	e, err := d.restarted(ctx, victim, pid)
	if err != nil {
		return d.host(victim.Host).blame(err)
	}
	d.narrator.say("SIGKILL to pid %d, which is %s on %s.", victim.Pid, victim.ID, victim.Host)
	d.narrator.seen(time.Duration(e.AfterUS)*time.Microsecond, "its agent restarted it by itself, asking nobody (event restarted)")
	d.narrator.seen(took, "pid %d answers at the same port, counted from the kill", pid)
	return nil
}

// restarted reads the event of a restart from the recorder of its host.
func (d *demo) restarted(ctx context.Context, cp topology.CopyStatus, pid int) (events.AppRestarted, error) {
	query := client.EventOptions{Since: time.Minute, Filter: strings.ReplaceAll("app/"+cp.ID, "/", ".") + ".restarted"}
	for {
		var err error
		for e, failed := range d.host(cp.Host).client.Local().Events(ctx, query) {
			p, _ := e.Payload() // nil beside an error
			if r, ok := p.(*events.AppRestarted); ok && r.Pid == pid {
				return *r, nil
			}
			err = failed
		}
		if !pause.For(ctx, 20*time.Millisecond) {
			return events.AppRestarted{}, fmt.Errorf("no event records the restart of %s as pid %d (%w)", cp.ID, pid, err)
		}
	}
}

// leaderStep kills the leader's agent, has another leader accept a change, and
// lets the agent come back to its copies.
func (d *demo) leaderStep(ctx context.Context) error {
	m, err := awaitMesh(ctx, d.mesh.hosts[0], func(m api.Mesh) bool { return m.Leader != "" })
	if err != nil {
		return err
	}
	old, other := d.host(m.Leader), d.notOn(m.Leader)
	before, err := d.status(ctx, other)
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
	d.narrator.say("kill -9 of the agent of %s. At once %s is asked for a fourth copy.", old.name, other.name)
	change, took, err := d.declare(ctx, other, d.demoApp(4))
	if err != nil {
		return err
	}
	now, err := awaitMesh(ctx, other, func(m api.Mesh) bool { return m.Leader != "" && m.Leader != old.name })
	if err != nil {
		return err
	}
	d.narrator.seen(took, "%s was elected and committed the change", now.Leader)
	if err := kept.same(ctx); err != nil {
		return err
	}
	d.narrator.seen(0, "what runs on %s never stopped", old.name)
	d.narrator.detail(kept.lines())
	return d.comeBack(ctx, old, change, kept)
}

// comeBack restarts a killed agent, which must adopt its running copies.
func (d *demo) comeBack(ctx context.Context, old *localHost, change *applied, kept processes) error {
	begun := time.Now()
	if err := old.startAgent(); err != nil {
		return err
	}
	if err := old.awaitAgent(ctx); err != nil {
		return err
	}
	if err := old.adopted(ctx, kept); err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "the agent of %s came back and adopted it: the same pids", old.name)
	st, err := d.settled(ctx, old, change)
	if err != nil {
		return err
	}
	if err := errors.Join(kept.same(ctx), kept.in(st)); err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "all four copies run and answer")
	d.narrator.detail(places(st))
	return nil
}

// adopted waits until this host's local status shows the copies with their former pids.
func (h *localHost) adopted(ctx context.Context, kept processes) error {
	for {
		list, err := h.client.Local().Apps(ctx, "web")
		if err == nil {
			err = errors.New("the agent reports no app")
			if len(list) > 0 {
				err = kept.in(list[0])
			}
		}
		if err == nil {
			return nil
		}
		if !pause.For(ctx, 10*time.Millisecond) {
			return h.blame(fmt.Errorf("the agent did not adopt its copies: %w", err))
		}
	}
}

// hostStep kills a host that does not lead, with all that runs on it.
func (d *demo) hostStep(ctx context.Context) error {
	m, err := awaitMesh(ctx, d.mesh.hosts[0], func(m api.Mesh) bool { return m.Leader != "" && len(m.Voters) == 3 })
	if err != nil {
		return err
	}
	other := d.host(m.Leader)
	before, err := d.status(ctx, other)
	if err != nil {
		return err
	}
	lost := d.busiest(before, m.Leader)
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
	stopCalls := callStore(ctx, rest)
	defer stopCalls()
	begun := time.Now()
	if err := errors.Join(lost.kill(), killProcesses(lost.dir)); err != nil {
		return lost.blame(err)
	}
	d.narrator.say("%s is gone, with %s and a copy of store.", lost.name, strings.Join(slices.Sorted(maps.Keys(gone)), ", "))
	st, err := d.replaced(ctx, other, lost.name, before.Want)
	if err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "what it ran runs elsewhere, and answers")
	d.narrator.detail(places(st))
	if err := errors.Join(rest.same(ctx), rest.in(st)); err != nil {
		return err
	}
	d.narrator.seen(0, "the other copies were not touched")
	d.narrator.detail(rest.lines())
	return demoStore{d}.judgeCalls(ctx, other, stopCalls())
}

// busiest is the host with the most copies that does not lead.
func (d *demo) busiest(st topology.AppStatus, leader string) *localHost {
	count := map[string]int{}
	for _, cp := range st.Copies {
		count[cp.Host]++
	}
	hosts := slices.DeleteFunc(slices.Clone(d.mesh.hosts), func(h *localHost) bool { return h.name == leader })
	return slices.MaxFunc(hosts, func(a, b *localHost) int { return count[a.name] - count[b.name] })
}

// replaced waits until all copies that are wanted are ready on hosts other than
// lost, and answer.
func (d *demo) replaced(ctx context.Context, h *localHost, lost string, want int) (topology.AppStatus, error) {
	for {
		st, err := d.status(ctx, h)
		if err == nil {
			d.remember(st)
			err = elsewhere(ctx, st, lost, want)
		}
		if err == nil {
			return st, nil
		}
		if !pause.For(ctx, 20*time.Millisecond) {
			return st, h.blame(fmt.Errorf("the work of %s does not run elsewhere in time: %w", lost, err))
		}
	}
}

func elsewhere(ctx context.Context, st topology.AppStatus, lost string, want int) error {
	if len(st.Copies) != want {
		return fmt.Errorf("%d copies instead of %d", len(st.Copies), want)
	}
	for _, cp := range st.Copies {
		if cp.Host == lost || !cp.Ready {
			return errors.New(statustext.Copy(cp))
		}
		if err := answers(ctx, cp); err != nil {
			return err
		}
	}
	return nil
}

// deleteStep removes the apps and waits until their copies have ended.
func (d *demo) deleteStep(ctx context.Context) error {
	begun := time.Now()
	h := d.mesh.hosts[slices.IndexFunc(d.mesh.hosts, (*localHost).alive)]
	if err := (demoStore{d}).remember(ctx, h); err != nil {
		return err
	}
	apps := []string{"web", store.Name()}
	if d.live {
		if err := h.client.Live().Delete(ctx, liveSet); err != nil {
			return h.blame(err)
		}
		apps = append(apps, "worker", "queue")
	}
	for _, app := range apps {
		change, err := h.client.Delete(ctx, app)
		if err == nil {
			_, err = change.Wait(ctx, 10*time.Second)
		}
		if err != nil {
			return h.blame(fmt.Errorf("delete %s: %w", app, err))
		}
	}
	d.narrator.seen(time.Since(begun), "the apps were deleted and their copies have ended")
	return nil
}

// status reads the app's status through h.
func (d *demo) status(ctx context.Context, h *localHost) (topology.AppStatus, error) {
	st, err := h.client.Status(ctx, "web")
	if err != nil {
		return st, h.blame(err)
	}
	return st, nil
}

func (d *demo) host(name string) *localHost {
	for _, h := range d.mesh.hosts {
		if h.name == name {
			return h
		}
	}
	return d.mesh.hosts[0]
}

func (d *demo) notOn(name string) *localHost {
	for _, h := range d.mesh.hosts {
		if h.name != name {
			return h
		}
	}
	return nil
}
