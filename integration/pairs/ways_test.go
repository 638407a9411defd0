package pairs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestHistoriesOfEachWayToKeepDataLoseNoneAndHaveOneWriter(t *testing.T) {
	eachSeed(t, 5, "", func(t *testing.T, rng *rand.Rand) { inVirtualTime(t, rng, drawWayShapes(rng), (*history).drawWays) })
}

// ways has one shape for each way to keep data other than a volume of the app's own.
var ways = map[string]shape{
	"borrowed volume":      {kind: group, onlyBorrows: true},
	"mount":                {kind: mounted},
	"state directory":      {kind: stateful},
	"declared state":       {kind: stateful, namesState: true},
	"files of a container": {kind: scratch, image: true},
}

func TestEachWayToKeepDataSurvivesEachOperation(t *testing.T) {
	for name, s := range ways {
		t.Run(name, func(t *testing.T) { scripted(t, s, (*history).runEachOperation) })
	}
}

// runEachOperation takes the first app through all that stops, replaces or moves a copy. Only a copy without a home may move.
func (h *history) runEachOperation(copy string) {
	s := h.shapes[0]
	app, hasHome := s.names()[0], s.kind != stateful && s.kind != scratch
	h.wait(30 * time.Second)
	for _, op := range []struct {
		moves bool
		do    func(host string)
	}{
		{false, func(string) { must(h.t, h.update(s, false)) }},
		{false, func(string) { must(h.t, h.control(client.Restart, app)) }},
		{false, func(string) { must(h.t, h.setSecret(appToken, "another value", false)) }},
		{false, func(string) { must(h.t, errors.Join(h.stop(app, time.Minute), h.control(client.Start, app))) }},
		{!hasHome, func(host string) { h.evict(app, host) }},
		{!hasHome, func(host string) { h.drain(host, api.DrainRequest{}, 40*time.Second); must(h.t, h.undrain(host)) }},
		{s.kind != mounted, func(host string) { h.move(app, api.MoveRequest{Host: hosts[(slices.Index(hosts, host)+1)%len(hosts)]}) }},
		{false, func(host string) { h.end(h.powerOff(host)) }},
		{!hasHome, func(host string) { cut := h.isolate(host); h.wait(time.Minute); h.end(cut) }},
	} {
		from := h.homeOf(copy)
		op.do(from)
		h.wait(30 * time.Second)
		if to := h.homeOf(copy); op.moves != (to != from) {
			h.t.Errorf("at %s, %s was on %s and is on %s", h.clock(time.Now()), app, from, to)
		}
	}
	must(h.t, h.update(s, true))
	h.wait(time.Minute)
}

// drawWayShapes returns one app, or the two of a group. It has no mirror and no backup, which keeps its history cheap.
func drawWayShapes(rng *rand.Rand) []shape {
	s := shape{kind: pick(rng, []kind{plain, group, group, mounted, mounted, stateful, stateful, stateful, scratch, scratch})}
	s.onlyBorrows, s.namesState = s.kind == group, s.kind == stateful && rng.IntN(2) == 0
	s.image = s.kind == scratch || rng.IntN(4) == 0
	s.startsFirst = (s.kind == group || s.kind == mounted) && rng.IntN(6) == 0

	switch n := rng.IntN(8); {
	case n == 0 && s.kind != scratch: // the check of an app without data may cut its start short
		s.slow, s.checked = true, true
	case n == 1 && !s.image:
		s.before, s.checked = true, rng.IntN(2) == 0
	case n == 2 || n == 3:
		s.repaired, s.checked = true, true
	}
	return []shape{s}
}

// waySteps is the number of operations and faults in a history of drawWays.
const waySteps = 10

// drawWays is draw with the operations that stop, replace or move a copy. It leaves out the faults that change a disk, because
// the mesh notices these only in volumes.
func (h *history) drawWays() {
	faults := slices.Clone(outages)
	if h.shapes[0].repaired {
		faults = append(faults, step{weight: 5, do: func(h *history, on subject) { h.hangAfterWeeks(on.shape, on.host) }})
	}
	h.wait(10 * time.Second)
	h.drawSteps(waySteps, someOf(h.rng, wayOperations), someOf(h.rng, faults))
}

var wayOperations = []step{
	{weight: 4, do: func(h *history, on subject) { h.update(on.shape, false) }},
	{weight: 3, do: func(h *history, on subject) {
		if h.update(on.shape, true); on.coin() {
			h.wait(time.Minute)
		}
	}},
	{weight: 1, do: func(h *history, on subject) { h.rollBack(on.writer()) }},
	{weight: 3, do: func(h *history, on subject) { h.control(client.Restart, on.writer()) }},
	{weight: 1, do: func(h *history, on subject) { h.restartLocally(on.host, on.writer(), on.patience()) }},
	{weight: 3, do: func(h *history, on subject) {
		app := on.writer()
		if h.stop(app, on.patience()); on.rng.IntN(4) > 0 {
			h.control(client.Start, app)
		}
	}},
	{weight: 1, do: func(h *history, on subject) {
		count, removed := on.rng.IntN(2), permit{kind: noData, copy: on.app(), at: time.Now()}
		if err := h.scale(on.writer(), count); count == 0 && on.kind == scratch { // scratch files end with their copy
			h.permit(removed, err)
		}
	}},
	{weight: 3, do: func(h *history, on subject) { h.setSecret(appToken, fmt.Sprint("value ", on.rng.Uint64()), false) }},
	{weight: 4, do: func(h *history, on subject) {
		if h.drain(on.host, api.DrainRequest{Stop: on.rng.IntN(4) == 0, MoveData: on.rng.IntN(4) == 0}, on.patience()); on.coin() {
			h.undrain(on.host)
		}
	}},
	{weight: 4, do: func(h *history, on subject) { h.move(on.app(), api.MoveRequest{Host: h.targetFor(on)}) }},
	{weight: 3, do: func(h *history, on subject) { h.evict(on.writer(), h.homeOf(on.copy)) }},
	{weight: 2, do: func(h *history, on subject) { h.reboot(on.host) }},
	{weight: 1, do: func(h *history, on subject) { h.remove(on.host, h.world.agent(on.host) == nil, on.patience()) }},
	{weight: 1, do: func(h *history, on subject) {
		h.delete(on.shape)
		h.wait(on.patience())
		h.apply(on.shape)
	}},
	{weight: 1, do: func(h *history, _ subject) { h.followFirstTrouble() }},
}

// writer draws one of the subject's apps.
func (s subject) writer() string { return pick(s.rng, s.names()) }

// update applies a new version. A failing one is a newer program, which changes the data and exits.
func (h *history) update(s shape, failing bool) error {
	if h.versions[s.kind]++; failing {
		h.say("the next release fails")
		h.failing[h.releaseOf(s)] = time.Now()
	}
	return h.apply(s)
}

// evict has a rule ask for the eviction of an app from a host, for long enough to get a permit.
func (h *history) evict(app, host string) {
	rule := intent.Reflex{
		Name: "flee", Scope: "copy:" + app, When: fmt.Sprintf("app.running && host.name == %q", host),
		Act: []intent.Action{{Op: "evict"}}, Limit: "5/10m", Cooldown: intent.Duration(time.Minute),
	}
	h.moves = append(h.moves, time.Now())
	err := h.command("evict "+app+" from "+host, func(ctx context.Context, c *client.Client) error {
		if _, err := c.SetMesh(ctx, api.MeshSettings{ReflexStage: "off"}); err != nil {
			return err
		}
		return errOf(c.Apply(ctx, client.Declaration{Intents: intent.Intents{Reflexes: []intent.Reflex{rule}}}))
	})
	if !refused(err) {
		h.wait(10 * time.Second)
		h.evicting = h.endEviction() != nil
	}
}

func (h *history) endEviction() error {
	err := h.do(request{
		line: "delete reflex/flee --yes", route: "DELETE /v1/reflexes/flee",
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return nil, c.DeleteReflex(ctx, "flee") },
	}).err
	if api.CodeOf(err) == api.CodeNotFound {
		return nil
	}
	return err
}

// addWay adds to an equipped app what its shape says about its start, and about its data outside volumes.
func (h *history) addWay(a *intent.App, s shape) {
	switch {
	case s.kind == mounted:
		target := h.world.mountPoint(s.image)
		if a.Mounts == nil {
			a.Mounts = map[string]intent.Mount{}
		}
		a.Mounts[target], a.Run.Env[ledger.EnvDir] = intent.Mount{Host: h.world.hostFiles()}, target+"/${host.name}"
	case s.namesState:
		a.Run.Env[ledger.EnvDir] = "${state.dir}"
	case s.kind == stateful:
		a.Run.Env[ledger.EnvDir] = "."
	case s.kind == scratch:
		a.Run.Env[ledger.EnvDir] = scratchDir
	}

	if s.startsFirst {
		a.Update.Order = intent.OrderStartFirst
	}
	if s.checked {
		a.Ports, a.Checks = map[string]intent.Port{"ledger": {}}, []intent.Check{{Type: intent.CheckTCP}}
	}
	if s.repaired {
		a.Checks[0].Live = new(false)
	}

	if s.slow || s.before {
		a.Update.Deadline = intent.Duration(ledger.WarmUp / 2) // so only its progress can spare the start
	}
	if s.before {
		a.Run.Before = h.world.command(a.Run.Command, ledger.Before)
	}
	if _, fails := h.failing[h.releaseOf(s)]; fails {
		a.Run.Command = h.world.command(a.Run.Command, ledger.Failing)
	} else if s.slow {
		a.Run.Command = h.world.command(a.Run.Command, ledger.Slow)
	}
}

// scratchDir is the directory of a ledger among the files of an image.
const scratchDir = "/scratch"
