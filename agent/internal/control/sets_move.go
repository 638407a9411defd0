package control

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// moveSet moves the copies of a set that have data to one host. It checks all moves before it begins any.
func (ctl *Control) moveSet(ctx context.Context, tx *transaction, req Named[api.SetMoveRequest]) (api.SetMoveResponse, error) {
	set, host := req.Name, req.Body.Host
	st, _, err := readSet(ctx, tx, "move", set)
	if err != nil {
		return api.SetMoveResponse{}, err
	}
	copies, _ := copiesToMove(ctl.statusesInSet(ctx, tx, st, set), func(d topology.CopyData) bool { return d.Host != host })
	if len(copies) == 0 {
		return api.SetMoveResponse{}, api.Errorf(api.CodeRejected,
			"move %s: it has no data outside of host %s; name an app to move a copy without data", set, clip.Text(host))
	}

	resp := api.SetMoveResponse{Copies: make([]api.MoveResponse, len(copies))}
	var steps []step
	for i, id := range copies {
		steps = append(steps, setStep(api.BatchMove, id, func(tx *transaction) (*uint64, error) {
			on, err := copiesOf(api.Operation{Target: id})
			answer, err := callInBatch(ctx, ctl, tx, string(api.BatchMove), MoveCopy, OnCopies[api.MoveRequest]{on, api.MoveRequest{Host: host}}, err)
			resp.Copies[i] = *answer
			return &resp.Copies[i].Revision, err
		}))
	}
	err = runSteps(ctx, tx, st, set, steps, false)
	return resp, err
}

// recoverSet starts those copies of a set whose hosts are off on one host, from their mirrors. It checks all of them before it
// starts any.
func (ctl *Control) recoverSet(ctx context.Context, tx *transaction, req Named[api.SetRecoverRequest]) (resp api.SetRecoverResponse, _ error) {
	set, host := req.Name, req.Body.Host
	st, _, err := readSet(ctx, tx, "move", set)
	if err != nil {
		return resp, err
	}
	answers := map[string]bool{}
	for _, h := range ctl.describeHosts(tx.caller, st, false) {
		answers[h.Name] = h.Status == string(gossip.StatusAlive) && h.Reporting
	}
	if !answers[host] {
		return resp, api.Errorf(api.CodeRejected, "move %s: host %s does not answer; name a host that does (ganglion hosts)", set, clip.Text(host))
	}

	apps := ctl.statusesInSet(ctx, tx, st, set)
	copies, alongApps := copiesToMove(apps, func(d topology.CopyData) bool { return !answers[d.Host] && d.Mirror != nil })
	for _, app := range apps {
		for _, d := range app.Data {
			moves := slices.Contains(copies, d.Copy) || slices.Contains(alongApps, app.App)
			if !moves && !answers[d.Host] && (!app.Peers || app.Ready == 0) {
				resp.Down = append(resp.Down, copyLeftDown(app, d))
			}
		}
	}
	if err := checkCopiesToRecover(set, copies, req.Body.Copies, resp.Down); err != nil {
		return resp, err
	}

	resp.Copies = make([]api.RecoverResponse, len(copies))
	var steps []step
	for i, id := range copies {
		steps = append(steps, setStep(api.BatchRecover, id, func(tx *transaction) (*uint64, error) {
			on, err := copiesOf(api.Operation{Target: id})
			body := api.RecoverRequest{Host: host, WithProject: true}
			answer, err := callInBatch(ctx, ctl, tx, string(api.BatchRecover), RecoverCopy, OnCopies[api.RecoverRequest]{on, body}, err)
			resp.Copies[i] = *answer
			return &resp.Copies[i].Revision, err
		}))
	}
	err = runSteps(ctx, tx, st, set, steps, req.Body.DryRun)
	return resp, err
}

// checkCopiesToRecover refuses the recovery of a set that would start no copy, or one that the user has not agreed to.
func checkCopiesToRecover(set string, copies, agreed []string, down []api.CopyLeftDown) error {
	if len(copies) == 0 {
		var causes strings.Builder
		for _, c := range down {
			causes.WriteString("; " + c.String())
		}
		return api.Errorf(api.CodeRejected, "move %s: none of its copies has a mirror and a home that is off (ganglion volume list)%s", set, &causes)
	}
	for _, id := range copies {
		if len(agreed) > 0 && !slices.Contains(agreed, id) {
			return api.Errorf(api.CodeRejected, "move %s: the host of %s has gone off since the preview; nothing was changed; try again", set, id)
		}
	}
	return nil
}

// statusesInSet returns the statuses of those apps of a set that the caller may see.
func (ctl *Control) statusesInSet(ctx context.Context, tx *transaction, st *state.State, set string) []topology.AppStatus {
	visible := tx.caller.VisibleStatus(ctl.describeApps(ctx, tx.caller, st))
	return slices.DeleteFunc(visible, func(app topology.AppStatus) bool { return app.Set != set })
}

// copiesToMove returns the copies whose data is wanted. One copy stands for a whole group, and alongApps lists the apps of
// those groups. Apps with peers are left out, so that their copies stay on different hosts.
func copiesToMove(apps []topology.AppStatus, wanted func(topology.CopyData) bool) (copies, alongApps []string) {
	for _, app := range apps {
		for _, d := range app.Data {
			if app.Peers || slices.Contains(alongApps, app.App) || !wanted(d) {
				continue
			}
			if copies = append(copies, d.Copy); app.Group != nil {
				alongApps = append(alongApps, app.Group.Apps...)
			}
		}
	}
	return copies, alongApps
}

// copyLeftDown says why a copy on a host that is off does not start with its set, and how to start it.
func copyLeftDown(app topology.AppStatus, d topology.CopyData) api.CopyLeftDown {
	cause := "it has no mirror"
	if app.Peers {
		cause = "copies with peers do not move with their project"
	}
	why := fmt.Sprintf("its data is on host %s, and %s; bring that host back", d.Host, cause)
	if d.Recovery != nil {
		why += d.Recovery.String()
	}
	return api.CopyLeftDown{Copy: d.Copy, Why: why}
}
