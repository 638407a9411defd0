package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
)

// Apply prepares a declaration and applies it, as Deployment.Apply describes. Call Wait on the result to block until every
// declared app runs and passes its checks.
func (c *Client) Apply(ctx context.Context, d Declaration) (*Change[api.ApplyResponse], error) {
	dep, err := c.Prepare(ctx, d)
	if err != nil {
		return nil, err
	}
	defer dep.Close()
	return dep.Apply(ctx)
}

// Deployment is a declaration whose packages and images are pinned by their digests. Its Apply method commits exactly the
// change that its Plan method showed, even if a file or a tag changes in between.
type Deployment struct {
	client   *Client
	decl     Declaration
	packages *packageSet
	images   *imageSet
	pushed   bool
	planOnly bool // the deployment will not be applied, so it must not start a stopped Docker daemon

	engines    localEngines
	kept       []topology.KeptData // the data from which new copies start
	localRisks []api.Risk          // the risks that the leader cannot know, because they follow from this machine's files

	// These answers of the leader serve all steps up to the next commit. They are nil until a step needs them.
	deployed *api.Sets
	preview  *Preview

	committedChanges []intent.Change // the changes that the early steps of Apply have committed
}

// Prepare packs the local packages of a declaration, and builds and resolves its images. It changes
// nothing in the mesh. The caller must close the Deployment.
func (c *Client) Prepare(ctx context.Context, d Declaration) (*Deployment, error) {
	return c.prepare(ctx, d, false)
}

func (c *Client) prepare(ctx context.Context, d Declaration, planOnly bool) (*Deployment, error) {
	// Load could not match the project against the deployed apps. Applying it anyway might create duplicates.
	if d.compareErr != nil {
		return nil, d.compareErr
	}
	dep, err := c.prepareOffline(ctx, d)
	if err != nil {
		return nil, err
	}

	if dep.planOnly = planOnly; d.Project != nil {
		dep.localRisks = slices.DeleteFunc(slices.Clone(d.Project.risks), func(r api.Risk) bool { // the caller may have left the app out
			return !slices.ContainsFunc(d.Intents.Apps, func(app intent.App) bool { return app.Name == r.App })
		})
	}
	if err = dep.resolveNetworks(ctx); err == nil {
		err = dep.resolveProject(ctx)
	}
	if err != nil {
		dep.Close()
		return nil, err
	}
	return dep, nil
}

// resolveNetworks fills in the omitted networks as the leader would. The settings that images bring depend on them.
func (dep *Deployment) resolveNetworks(ctx context.Context) error {
	if !slices.ContainsFunc(dep.decl.Intents.Apps, func(app intent.App) bool { return app.Run.OmitsNetwork() }) {
		return nil
	}
	mesh, err := dep.existingApps(ctx)
	if err != nil {
		return err
	}
	dep.images.listed = dep.deployed.Images
	if dep.decl.Intents, err = dep.decl.Intents.WithNetworks(func(name string) intent.App { return mesh.specs[name] }); err != nil {
		return api.Invalid(err)
	}
	return nil
}

// prepareOffline packs the local packages. The images are not resolved yet.
func (c *Client) prepareOffline(ctx context.Context, d Declaration) (*Deployment, error) {
	if err := cmp.Or(d.Intents.Validate(), api.CheckAccept(d.Accept)); err != nil {
		return nil, api.Invalid(err)
	}
	secrets, err := admit.UsedSecrets(d.Intents, d.Secrets)
	if err != nil {
		return nil, err
	}
	d.Secrets = secrets
	d.Intents.Apps = slices.Clone(d.Intents.Apps) // pinning images and packages must not modify the caller's slice
	if err := applyPullPolicy(d.Intents.Apps, d.Pull); err != nil {
		return nil, err
	}
	packages, err := c.packLocalPackages(ctx, &d.Intents, d.Path)
	if err != nil {
		return nil, err
	}

	images := &imageSet{client: c, path: d.Path, confirm: d.ConfirmUpgrade}
	if d.Project != nil {
		images.project = append(images.project, d.Project.Dropped...)
		for _, app := range d.Intents.Apps {
			images.project = append(images.project, app.Name)
		}
	}
	return &Deployment{client: c, decl: d, packages: packages, images: images}, nil
}

// Close removes the temporary files.
func (dep *Deployment) Close() {
	dep.packages.close()
	dep.images.close()
}

// Push uploads the packages, signatures and image layers that the mesh lacks. Calling it is optional, because Apply pushes
// if that has not been done yet.
func (dep *Deployment) Push(ctx context.Context) error {
	if err := dep.decl.checkNotEmpty("apply"); err != nil || dep.pushed {
		return err
	}
	if _, err := dep.checkedDataPlan(ctx); err != nil {
		return err
	}
	if err := dep.acceptRisks(dep.localRisks); err != nil {
		return err
	}
	if err := dep.checkPublishedPorts(ctx); err != nil {
		return err
	}
	if dep.decl.CopyData && len(volumesOverHostDirs(dep.decl.Intents.Apps)) > 0 {
		if _, err := dep.dryRun(ctx); err != nil { // it refuses if another host has the files
			return err
		}
	}

	err := dep.packages.push(ctx)
	if err == nil {
		dep.images.reportChangedDigests()
		err = dep.images.push(ctx)
	}
	if err != nil {
		return fmt.Errorf("apply: %w", err)
	}
	dep.pushed = true
	return nil
}

// Apply pushes and commits the deployment. With CopyData it then copies the data, and starts the apps.
//
// Unless Detach is set, two steps may come first, and Apply waits for them. Changed host blocks reach the hosts before the
// apps are placed. The new services of a Compose project become ready before Prune removes the dropped ones.
func (dep *Deployment) Apply(ctx context.Context) (*Change[api.ApplyResponse], error) {
	if err := dep.Push(ctx); err != nil {
		return nil, err
	}
	if !dep.decl.Detach {
		if err := dep.applyHostBlocks(ctx); err != nil {
			return nil, err
		}
		if err := dep.startSuccessors(ctx); err != nil {
			return nil, fmt.Errorf("apply: %w", err)
		}
	}
	return dep.commitAndCopyData(ctx)
}

// commitAndCopyData commits the whole deployment in one request, and then copies its data.
func (dep *Deployment) commitAndCopyData(ctx context.Context) (*Change[api.ApplyResponse], error) {
	defer dep.forgetAnswers()
	if dep.decl.CopyData {
		dep.forgetAnswers() // a volume may have been created since Prepare
	}

	req := dep.applyRequest(WhatIf{})
	data, err := dep.checkedDataPlan(ctx)
	if err == nil {
		err = dep.acceptPrune(ctx)
	}
	if err == nil {
		req.Note, err = dep.releaseNote(ctx)
	}
	if err != nil {
		return nil, err
	}
	req.AwaitData, req.PartVolumes = data.heldApps, dep.decl.PartVolumes

	resp, err := dep.postAccepting(ctx, &req)
	data.heldApps = req.AwaitData
	dep.client.warnOfPartedVolumes(resp.Parted)
	if err == nil {
		err = dep.images.nameImportedImages(ctx)
	}
	if err == nil {
		err = dep.copyData(ctx, data)
	}
	awaitsHosts := changesHosts(resp.Changes)
	resp.KeptImages, resp.Changes = dep.images.kept, append(resp.Changes, dep.committedChanges...)

	goal := applyWaitCondition(resp.Versions, longestDeadline(dep.decl.Intents))
	if len(resp.Versions) == 0 {
		goal = waitCondition{}
	}
	goal.hostBlocks, goal.pruned = awaitsHosts, removedApps(resp.Changes)
	return newChange(dep.client, resp, err, goal)
}

func (dep *Deployment) forgetAnswers() { dep.deployed, dep.preview = nil, nil }

// StartStopped starts those apps of an apply that a user has stopped, as docker compose up does, and returns their names,
// also if the start fails. If confirm is not nil and returns false for the names, it starts none.
func (c *Client) StartStopped(ctx context.Context, applied api.ApplyResponse, confirm func(apps []string) bool) ([]string, error) {
	list, err := c.Apps(ctx)
	if err != nil {
		return nil, fmt.Errorf("find the stopped apps: %w", err)
	}

	var stopped []string
	batch := c.NewBatch("")
	for _, st := range list {
		if applied.Versions[st.App] != "" && st.State == topology.AppStopped && !st.AwaitsData {
			stopped = append(stopped, st.App)
			batch.Control(Start, st.App)
		}
	}
	if len(stopped) == 0 || confirm != nil && !confirm(stopped) {
		return nil, nil
	}
	if err := batch.Commit(ctx); err != nil {
		return stopped, fmt.Errorf("start %s: %w", strings.Join(stopped, ", "), err)
	}
	return stopped, nil
}

// applyWaitCondition returns the condition to wait for after an apply. The default timeout is sized for updating one copy, so it
// starts over whenever the rollout advances.
func applyWaitCondition(versions map[string]string, deadline time.Duration) waitCondition {
	g := rolloutCondition(versions, deadline)
	g.progressResetsTimeout, g.limit.resetsOnProgress = false, true
	g.limit.pauses = func(st AppStatus) bool { return versions[st.App] != "" && anyCopyInState(st, topology.CopyStopping) }
	return g
}

func (c *Client) warnOfPartedVolumes(parted []topology.PartedVolume) {
	for _, p := range parted {
		if p.MovedTo == "" {
			c.notifyf(NoticeWarning, "app %s is parted from files of its volume %q; they stay on its hosts", p.App, p.Volume)
		}
	}
}

// Intents returns the intents as Apply commits them: with digests, and with the defaults of images.
func (dep *Deployment) Intents() intent.Intents { return dep.decl.Intents }

func (dep *Deployment) applyRequest(scenario WhatIf) api.ApplyRequest {
	req := api.ApplyRequest{
		Intents: dep.decl.Intents, Set: dep.decl.Set, Prune: dep.decl.Prune,
		Lose: scenario.Lose, Drain: scenario.Drain, Secrets: dep.decl.Secrets,
	}
	req.Take, req.Keep = dep.decl.Take, dep.decl.Keep
	req.Prefixed, req.Shared = dep.decl.Prefixed, dep.decl.sharesDeclarations()
	if !req.Prune { // a project may have several directories, so the apps of the others are no sign of the risk other-project
		req.Keep = slices.Concat(req.Keep, dep.decl.otherApps)
	}
	return req
}

// outcomeDelay is how long the client may take to learn that a copy has succeeded or failed. It covers one host report, one
// decision by the leader and one poll.
const outcomeDelay = 5 * time.Second

// longestDeadline returns how long it may take until an updated copy of the slowest app has passed or failed. That is
// update.deadline plus update.healthy_for, plus time for reporting.
func longestDeadline(intents intent.Intents) time.Duration {
	var d time.Duration
	for _, app := range intents.Normalize().Apps {
		d = max(d, app.Update.Deadline.Std()+app.Update.HealthyFor.Std())
	}
	return d + outcomeDelay
}
