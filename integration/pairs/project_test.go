package pairs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	project      = "shop"
	projectToken = "shop-token" // a secret whose value comes with each apply of the project
	projectRoute = "POST /v1/sets/" + project + "/"
)

func TestHistoriesOfRandomProjectOperationsAndFaultsKeepTheData(t *testing.T) {
	eachSeed(t, 2, "", func(t *testing.T, rng *rand.Rand) {
		inVirtualTime(t, rng, withStaticPort(t, drawProjectShapes(rng)), (*history).drawProject)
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
	h.applyShapes(h.applyRequest(all), h.shapes...)
}

// handOn removes the service that has declared the shared volume, as apply --prune does with a Compose file.
func (h *history) handOn() {
	h.shapes[1].handedOn = true
	h.release(false)
}

// rollBackProject expects all or nothing, because no service is pruned that a rollback could miss.
func (h *history) rollBackProject(by user, agrees bool) error {
	req := api.SetRollbackRequest{RollbackRequest: api.RollbackRequest{PartVolumes: agrees}}
	risks := rollbackRisks
	if h.releases > 1 { // the rollback may skip a release, and with it a value of the secret
		risks = append(slices.Clip(risks), api.RiskOldSecret)
	}
	return h.doAndJudge(request{
		line: "rollback " + project + flagIf(agrees, "--yes"), route: projectRoute + "rollback", body: &req, by: by, ending: atCommit,
		risks: risks, accept: func(kinds []api.RiskKind) { req.Accept = kinds },
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return waitOfSet(c.RollbackSet(ctx, project, req))
		},
		isSo: func(s success) {
			for _, app := range decoded[api.SetRollbackResponse](s.answer).Apps {
				h.checkRuns(s, running{target: app.App})
			}
		},
	}, func() appsLeft { return appsLeft{} }).err
}

// waitOfSet is waitOf for a change of several apps.
func waitOfSet[R any](change *client.SetChange[R], err error) (waitFunc, error) {
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, timeout time.Duration) (client.Result, error) {
		return client.Result{}, errOf(change.Wait(ctx, timeout))
	}, change.Shortfall()
}

// controlProject has no route, because a client orders the apps.
func (h *history) controlProject(by user, verb client.Verb) error {
	return h.doAndJudge(request{
		line: string(verb) + " " + project, by: by, ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return nil, c.ControlSet(ctx, verb, project, func(_ string, change *client.Change[api.ApplyResponse]) error {
				if !h.manner.waits {
					return nil
				}
				return errOf(change.Wait(ctx, 0))
			})
		},
		isSo: func(s success) {
			for _, app := range slices.Concat(h.shapes[0].names(), h.shapes[1].names()) {
				h.controlRequest(verb, app).isSo(s)
			}
		},
	}, func() (left appsLeft) {
		for _, st := range h.seen {
			if st.Set == project && (st.State == topology.AppStopped) != (verb == client.Stop) {
				left.surely = append(left.surely, st.App)
			}
		}
		return left
	}).err
}

// projectMoveRequest returns the request that moves the project, or starts it from its mirrors.
func (h *history) projectMoveRequest(by user, host string, fromMirror bool) request {
	r := request{
		line: "move " + project + "/ " + host, route: projectRoute + "move", body: api.SetMoveRequest{Host: host}, by: by, ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return waitOfSet(c.MoveSet(ctx, project, api.SetMoveRequest{Host: host}))
		},
		isSo: func(s success) {
			for _, moved := range decoded[api.SetMoveResponse](s.answer).Copies { // a recovery has these fields too
				h.checkArrived(s, moved.Copy, host, true)
			}
		},
	}
	if !fromMirror {
		return r
	}

	req := api.SetRecoverRequest{Host: host}
	r.line, r.route, r.body = r.line+" --from-mirror --yes", projectRoute+"recover", req
	r.send = func(ctx context.Context, c *client.Client) (waitFunc, error) {
		return waitOfSet(c.RecoverSet(ctx, project, req))
	}
	r.shortfall = func(answer []byte) (err error) {
		resp := decoded[api.SetRecoverResponse](answer)
		for _, down := range resp.Down {
			err = errors.Join(err, errors.New(down.String()))
		}
		for _, c := range resp.Copies {
			if c.Waits != "" {
				err = errors.Join(err, fmt.Errorf("%s: %s", c.Group, c.Waits))
			}
		}
		return err
	}
	return r
}

func (h *history) moveProject(by user, host string, fromMirror bool) error {
	begun := time.Now()
	o := h.doAndJudge(h.projectMoveRequest(by, host, fromMirror), func() (left appsLeft) {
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
		if fromMirror && (o.answer != nil || api.CodeOf(o.err) == api.CodeUnknown) {
			h.permit(permit{kind: newestMirror, copy: string(s.kind) + "/0", withGroup: true, at: begun}, nil)
		}
	}
	return o.err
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

// doAndJudge runs a request on the project, and checks two invariants. After a success no app is left. After a failure that is
// not one of the wait, the request has changed nothing, or its error names each app that is left.
func (h *history) doAndJudge(r request, findLeft func() appsLeft) outcome {
	// Read the status before the orders. Otherwise a rollback between the two reads would count as a change by the request.
	if h.status() != nil {
		return outcome{err: errNoAgent}
	}
	seenBefore := h.seen
	before, err := h.orders()
	if err != nil {
		return outcome{err: errNoAgent}
	}

	o := h.do(r)
	after, err := h.orders()
	if err != nil {
		return o
	}

	changes := slices.DeleteFunc(after, func(order string) bool { return slices.Contains(before, order) })
	for _, app := range rolledBackByTheMesh(seenBefore, h.seen) {
		changes = slices.DeleteFunc(changes, func(order string) bool { return strings.HasPrefix(order, `{"name":"`+app+`"`) })
	}
	left := findLeft()
	switch {
	case o.err == nil && len(left.surely) > 0:
		h.t.Errorf("%s has succeeded, and has left %v", r.line, left.surely)
	case o.err == nil || len(changes) == 0 || api.CodeOf(o.err) == api.CodeUnknown:
	case refused(o.err) || !o.waited && !left.areListedIn(o.err.Error()):
		h.t.Errorf("%s was refused, and has changed %q", r.line, changes)
	}
	return o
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
