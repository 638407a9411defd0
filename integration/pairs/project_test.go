package pairs

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/clitest"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	project      = "shop"
	projectToken = "shop-token" // a secret whose value comes with each apply of the project

	exitFailed = 1
)

func TestHistoriesOfRandomProjectOperationsAndFaultsKeepTheData(t *testing.T) {
	eachSeed(t, 2, "", func(t *testing.T, rng *rand.Rand) {
		inVirtualTime(t, rng, drawProjectShapes(rng), (*history).drawProject)
	})
}

// drawProjectShapes returns a database and two services that share a volume.
func drawProjectShapes(rng *rand.Rand) []shape {
	db := shape{kind: plain, project: true, mirrors: rng.IntN(2), backup: rng.IntN(2) == 0}
	db.files, db.keepOne = db.backup && db.mirrors == 0, db.backup
	services := shape{kind: group, project: true, image: true, mirrors: pick(rng, []int{0, 1, 1, 2}), onlyBorrows: rng.IntN(3) > 0}
	services.backup = db.backup && services.mirrors > 0
	return []shape{db, services}
}

// drawProject is draw with operations on the whole project.
func (h *history) drawProject() {
	h.logInPipeline()
	h.drawFrom(slices.Concat(someOf(h.rng, operations)[:2], someOf(h.rng, projectOperations)), someOf(h.rng, faultKinds))
}

var projectOperations = []step{
	{weight: 3, do: func(h *history, on subject) { h.release(on.coin()) }},
	{weight: 4, routes: []string{"POST /v1/sets/{set}/rollback"}, do: func(h *history, on subject) { // a release that is taken back
		h.release(on.coin())
		h.wait(pick(on.rng, []time.Duration{time.Second, 10 * time.Second, 40 * time.Second}))
		h.rollBackProject(on.user(), on.coin())
	}},
	{weight: 2, do: func(h *history, _ subject) { h.handOn() }},
	{weight: 3, routes: []string{"POST /v1/sets/{set}/move"}, do: func(h *history, on subject) { h.moveProject(on.user(), h.targetFor(on), false) }},
	{weight: 4, routes: []string{"POST /v1/sets/{set}/recover"}, do: func(h *history, on subject) { // both services are lost with one host
		h.moveProject(administrator, on.host, false)
		h.wait(30 * time.Second)
		h.powerOff(on.host)
		h.wait(lostAfter)
		h.moveProject(on.user(), on.anyHost(), true)
	}},
	{weight: 2, do: func(h *history, on subject) {
		h.controlProject(on.user(), pick(on.rng, []client.Verb{client.Stop, client.Start}))
	}},
	{weight: 3, do: func(h *history, _ subject) { h.followFirstTrouble() }},
}

// user is who types a command.
type user string

const (
	administrator user = "admin"
	pipeline      user = "pipeline" // its token covers only the app plain
)

func (s subject) user() user { return pick(s.rng, []user{administrator, administrator, pipeline}) }

// release applies a new version of all services, with a new value of their secret. It may add a volume.
func (h *history) release(addsVolume bool) {
	var all client.Declaration
	h.shapes[0].spool = h.shapes[0].spool || addsVolume
	h.releases++
	for _, s := range h.shapes {
		h.versions[s.kind]++
		part := h.declaration(s)
		part.Intents.Apps = append(part.Intents.Apps, all.Intents.Apps...)
		if part.Intents.BackupTargets == nil {
			part.Intents.BackupTargets = all.Intents.BackupTargets
		}
		all = part
	}
	all.Prune = true
	h.command("apply --prune "+project, func(ctx context.Context, c *client.Client) error { return errOf(c.Apply(ctx, all)) })
}

// handOn removes the service that has declared the shared volume, as apply --prune does with a Compose file.
func (h *history) handOn() {
	h.shapes[1].handedOn = true
	h.release(false)
}

// rollBackProject expects all or nothing, because no service is pruned that a rollback could miss.
func (h *history) rollBackProject(by user, agrees bool) {
	args := []string{"rollback", project, "--detach"}
	if agrees {
		args = append(args, "--yes")
	}
	h.typeAndJudge(by, args, func() appsLeft { return appsLeft{} })
}

func (h *history) controlProject(by user, verb client.Verb) {
	h.typeAndJudge(by, []string{string(verb), project, "--detach"}, func() (left appsLeft) {
		for _, st := range h.seen {
			if st.Set == project && (st.State == topology.AppStopped) != (verb == client.Stop) {
				left.surely = append(left.surely, st.App)
			}
		}
		return left
	})
}

func (h *history) moveProject(by user, host string, fromMirror bool) (code int) {
	args, begun := []string{"move", project + "/", host, "--detach"}, time.Now()
	if fromMirror {
		args = append(args, "--from-mirror", "--yes")
	}

	code, output := h.typeAndJudge(by, args, func() (left appsLeft) {
		for _, s := range h.shapes {
			data := h.dataOfShape(s)
			follows := slices.ContainsFunc(data, func(d topology.CopyData) bool { return d.Host == host || d.Moving != nil || d.Stayed != "" })
			arrives := slices.ContainsFunc(data, func(d topology.CopyData) bool { return d.Host == host || d.Moving != nil && d.Moving.To == host })
			switch {
			case len(data) == 0 || arrives:
			case !follows && (!fromMirror || h.isLongOff(data[0].Host)):
				left.surely = append(left.surely, appOf(data[0].Copy))
			default: // an earlier move may explain its state, or its host has only just gone off
				left.perhaps = append(left.perhaps, appOf(data[0].Copy))
			}
		}
		return left
	})
	for _, s := range h.shapes {
		if fromMirror && (code != exitFailed || strings.Contains(output, "its data moves to")) {
			h.permit(permit{kind: newestMirror, copy: string(s.kind) + "/0", withGroup: true, at: begun}, nil)
		}
	}
	return code
}

// dataOfShape returns the data of a shape's apps, as last seen.
func (h *history) dataOfShape(s shape) (list []topology.CopyData) {
	for _, st := range h.seen {
		if slices.Contains(s.names(), st.App) {
			list = append(list, st.Data...)
		}
	}
	return list
}

// isLongOff reports whether a host has been off for so long that the mesh must know it.
func (h *history) isLongOff(host string) bool {
	return slices.ContainsFunc(h.openFaults(), func(f *fault) bool { return f.kind == powerLoss && f.host == host && time.Since(f.from) >= lostAfter })
}

// appsLeft holds the apps that a command names and has not handled.
type appsLeft struct{ surely, perhaps []string }

// areListedIn reports whether output names each app that is surely left, and at least one that can be.
func (l appsLeft) areListedIn(output string) bool {
	named := func(app string) bool { return strings.Contains(output, app) }
	return slices.ContainsFunc(slices.Concat(l.surely, l.perhaps), named) && !slices.ContainsFunc(l.surely, func(app string) bool { return !named(app) })
}

// typeAndJudge runs a command line, and checks two invariants. After exit 0 no app is left. After exit 1, the command has
// changed nothing, or its output names each app that is left.
func (h *history) typeAndJudge(by user, args []string, findLeft func() appsLeft) (code int, output string) {
	line := string(by) + "$ " + strings.Join(args, " ")
	agent := h.agentFor(by)
	before, err := h.orders()
	if agent == nil || err != nil {
		return exitFailed, ""
	}

	seenBefore := h.seen
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Minute)
	defer cancel()
	h.say("%s", line)
	code, output = clitest.Run(ctx, agent, args...)
	h.say("    exit %d: %.600s", code, output)
	after, err := h.orders()
	if err != nil || ctx.Err() != nil {
		return code, output
	}

	changes := slices.DeleteFunc(after, func(order string) bool { return slices.Contains(before, order) })
	for _, app := range rolledBackByTheMesh(seenBefore, h.seen) {
		changes = slices.DeleteFunc(changes, func(order string) bool { return strings.HasPrefix(order, `{"name":"`+app+`"`) })
	}
	left := findLeft()
	switch {
	case code == 0 && len(left.surely) > 0:
		h.t.Errorf("%s has exited with 0, and has left %v", line, left.surely)
	case code == exitFailed && len(changes) > 0 && !left.areListedIn(output):
		h.t.Errorf("%s was refused, and has changed %q", line, changes)
	}
	return code, output
}

// rolledBackByTheMesh returns the apps whose rollout a copy has failed between two statuses. No command has changed their version.
func rolledBackByTheMesh(before, after []topology.AppStatus) (apps []string) {
	for _, st := range after {
		isNew := !slices.ContainsFunc(before, func(b topology.AppStatus) bool { return b.App == st.App && b.Rollout.Started == st.Rollout.Started })
		if isNew && st.Rollout.Back && st.FailedCopy != "" {
			apps = append(apps, st.App)
		}
	}
	return apps
}

// orders returns one line for each thing that users have asked for: declarations, values of secrets, stops and moves. It
// leaves out the moves that the mesh adds to that of a group.
func (h *history) orders() (lines []string, err error) {
	err = h.at(h.entry(), 2*time.Second, func(ctx context.Context, c *client.Client) error {
		declared, err := c.Declared(ctx, client.Selection{})
		if err != nil {
			return err
		}
		for _, app := range declared.Apps {
			text, _ := json.Marshal(app)
			lines = append(lines, string(text))
		}

		secrets, err := c.Secrets(ctx)
		for _, s := range secrets {
			lines = append(lines, fmt.Sprintf("secret %s v%d", s.Name, s.Version))
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	err = h.status()
	for _, st := range h.seen {
		lines = append(lines, fmt.Sprintf("%s stopped: %t", st.App, st.State == topology.AppStopped))
		for _, d := range st.Data {
			if d.Moving != nil {
				lines = append(lines, fmt.Sprintf("%s moves to %s", h.shapeOf(st.App).kind, d.Moving.To))
			}
		}
	}
	return lines, err
}

// agentFor returns a user's client, or nil.
func (h *history) agentFor(by user) *wire.Client {
	if by == pipeline {
		return h.pipelineAt(h.entry())
	}
	return h.world.agent(h.entry())
}
