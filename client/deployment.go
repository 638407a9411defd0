package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Apply packs and pushes the packages and images of a declaration, and commits it. Wait then
// succeeds when every declared app runs and passes its checks.
func (c *Client) Apply(ctx context.Context, d Declaration) (*Change[api.ApplyResponse], error) {
	dep, err := c.Prepare(ctx, d)
	if err != nil {
		return nil, err
	}
	defer dep.Close()
	if err := dep.ApplyHosts(ctx, 0); err != nil {
		return nil, err
	}
	return dep.Apply(ctx)
}

// Deployment is a declaration whose packages and images are pinned by their digests. Its Apply
// commits what its Plan has shown, even if a file or a tag changes in between.
type Deployment struct {
	client   *Client
	decl     Declaration
	packages *packageSet
	images   *imageSet
	pushed   bool

	engines    engines
	leavesData bool

	hostChanges []intent.Change // that ApplyHosts has committed
}

// Prepare packs the local packages of a declaration, and builds and resolves its images. It changes
// nothing in the mesh. The caller must close the Deployment.
func (c *Client) Prepare(ctx context.Context, d Declaration) (*Deployment, error) {
	if d.Project != nil && d.Project.unchecked != nil { // its apps might stand beside those of an earlier release
		return nil, d.Project.unchecked
	}
	dep, err := c.prepareOffline(ctx, d)
	if err != nil {
		return nil, err
	}
	if err = dep.packages.keepLegacy(ctx, &dep.decl.Intents); err == nil {
		err = dep.resolveProject(ctx)
	}
	if err != nil {
		dep.Close()
		return nil, err
	}
	return dep, nil
}

// prepareOffline packs the local packages. The images are not resolved yet.
func (c *Client) prepareOffline(ctx context.Context, d Declaration) (*Deployment, error) {
	if err := d.Intents.Validate(); err != nil {
		return nil, api.Invalid(err)
	}
	secrets, err := api.UsedSecrets(d.Intents, d.Secrets)
	if err != nil {
		return nil, err
	}
	d.Secrets = secrets
	d.Intents.Apps = slices.Clone(d.Intents.Apps) // digests must not reach the caller's apps
	if err := choosePulls(d.Intents.Apps, d.Pull); err != nil {
		return nil, err
	}
	packages, err := c.pack(ctx, &d.Intents, d.Path)
	if err != nil {
		return nil, err
	}
	return &Deployment{client: c, decl: d, packages: packages, images: &imageSet{client: c, path: d.Path, requireRegistry: d.RequireRegistry, confirm: d.ConfirmUpgrade}}, nil
}

// Close removes the temporary files.
func (dep *Deployment) Close() {
	dep.packages.close()
	dep.images.close()
}

// Push sends the packages, their signatures and the layers that the mesh lacks. Apply calls it
// unless it has succeeded before.
func (dep *Deployment) Push(ctx context.Context) error {
	if err := dep.decl.checkDeclares("apply"); err != nil || dep.pushed {
		return err
	}
	if _, err := dep.planData(ctx); err != nil {
		return err
	}
	if err := dep.checkPublished(ctx); err != nil {
		return err
	}
	err := dep.packages.push(ctx)
	if err == nil {
		dep.images.reportMoved()
		err = dep.images.push(ctx)
	}
	if err != nil {
		return fmt.Errorf("apply: %w", err)
	}
	dep.pushed = true
	return nil
}

// Apply pushes and commits the deployment. With CopyData it then copies the data, and starts the apps.
func (dep *Deployment) Apply(ctx context.Context) (*Change[api.ApplyResponse], error) {
	if err := dep.Push(ctx); err != nil {
		return nil, err
	}
	req := dep.request(WhatIf{})
	data, err := dep.planData(ctx)
	if err != nil {
		return nil, err
	}
	req.AwaitData = data.held
	agreed := req
	agreed.PartVolumes = true
	resp, err := postParting[api.ApplyResponse](ctx, dep.client, "/v1/apply", req, agreed, dep.decl.PartVolumes)
	if err == nil {
		err = dep.images.nameTaken(ctx)
	}
	if err == nil {
		err = dep.copyData(ctx, data)
	}
	resp.KeptImages, resp.Changes = dep.images.kept(), append(resp.Changes, dep.hostChanges...)
	return newChange(dep.client, resp, err, applyGoal(resp.Versions, longestDeadline(dep.decl.Intents)))
}

// applyGoal is the goal of an apply. A rollout of many copies takes many deadlines, as each copy has its own.
func applyGoal(versions map[string]string, deadline time.Duration) goal {
	g := rollout(versions, deadline)
	g.renews, g.limit.renews = false, true
	g.limit.pauses = func(st AppStatus) bool { return versions[st.App] != "" && anyCopyIs(st, topology.CopyStopping) }
	return g
}

// postParting posts plain. If the leader asks for the consent PartVolumes and the caller agrees, it
// posts agreed. It cannot begin with that one, because leaders of earlier releases refuse the field.
func postParting[T any](ctx context.Context, c *Client, path string, plain, agreed any, agrees bool) (T, error) {
	resp, err := postOnce[T](ctx, c, path, plain)
	refusal, ok := errors.AsType[*api.Error](err)
	if !ok || len(refusal.Parted) == 0 || !agrees {
		return resp, err
	}
	for _, p := range refusal.Parted {
		if p.MovedTo == "" {
			c.notifyf(NoticeWarning, "app %s is parted from files of its volume %q; they stay on its hosts", p.App, p.Volume)
		}
	}
	return postOnce[T](ctx, c, path, agreed)
}

// Intents returns the intents as Apply commits them: with digests, and with the defaults of images.
func (dep *Deployment) Intents() intent.Intents { return dep.decl.Intents }

func (dep *Deployment) request(what WhatIf) api.ApplyRequest {
	req := api.ApplyRequest{Intents: dep.decl.Intents, Set: dep.decl.Set, Prune: dep.decl.Prune, Lose: what.Lose, Drain: what.Drain, Secrets: dep.decl.Secrets}
	if req.Take = dep.decl.Take; req.Prune {
		req.Keep = dep.decl.Keep
	}
	return req
}

// outcomeLate is how long the outcome of a deadline may take to arrive: one report, one
// decision and one poll.
const outcomeLate = 5 * time.Second

// longestDeadline returns how long to wait for the outcome of the slowest app. A copy
// fails at its deadline, or healthy_for after it.
func longestDeadline(in intent.Intents) time.Duration {
	var d time.Duration
	for _, app := range in.Normalize().Apps {
		d = max(d, app.Update.Deadline.Std()+app.Update.HealthyFor.Std())
	}
	return d + outcomeLate
}
