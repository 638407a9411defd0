package client

import (
	"context"
	"io"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/packages/signature"
)

// WhatIf names the hosts whose loss or drain a plan simulates.
type WhatIf struct {
	Lose  []string
	Drain []string
}

// Plan previews the Apply of a declaration, which may be empty, together with the loss or the drain of hosts. It changes
// nothing. Apply would fail for the packages in Preview.Refused, and for the risks that api.RefusedRisks finds in Preview.Risks.
func (c *Client) Plan(ctx context.Context, d Declaration, what WhatIf) (Preview, error) {
	dep, err := c.prepare(ctx, d, true)
	if err != nil {
		return Preview{}, err
	}
	defer dep.Close()
	p, err := dep.Plan(ctx, what)
	if err == nil {
		p.Packages = dep.packages.diffPackages(ctx, p.Changes)
		err = dep.notePlannedData(ctx)
	}
	return p, err
}

// Plan is Client.Plan for a prepared declaration, without Preview.Packages.
func (dep *Deployment) Plan(ctx context.Context, what WhatIf) (Preview, error) {
	if err := dep.beginPlan(); err != nil {
		return Preview{}, err
	}
	p, err := dep.planAtLeader(ctx, what)
	dep.dropRisksOfKeptData(&p)
	return p, err
}

// dropRisksOfKeptData removes the empty starts from a preview that Declaration.KeptData prevents.
func (dep *Deployment) dropRisksOfKeptData(p *Preview) {
	if dep.decl.KeptData {
		p.SetRisks(slices.DeleteFunc(slices.Clone(p.Risks), offersKeptData))
	}
}

// planAtLeader sends the request of Apply to the leader as a plan, and adds the checks that only this machine can make.
func (dep *Deployment) planAtLeader(ctx context.Context, what WhatIf) (Preview, error) {
	data, err := dep.newDataPlan(ctx)
	if err != nil {
		return Preview{}, err
	}
	req := dep.applyRequest(what)
	req.AwaitData = data.heldApps

	p, err := post[Preview](ctx, dep.client, "/v1/plan", nil, req)
	if err == nil {
		err = dep.checkFilesAreHere(ctx, p.Hidden)
	}
	dep.dropRisksOfCopiedData(&p)
	p.SetRisks(dep.risksOfPlan(p))
	if err == nil && len(p.Refused) > 0 {
		var keys []signature.Key
		if keys, err = dep.client.trustedSigningKeys(ctx); err == nil {
			p.Refused, err = dep.packages.recheckUnsignedPackages(ctx, p.Refused, keys, true)
		}
	}
	return withNonNilLists(p), err
}

// dryRun returns the plan of the whole deployment. The steps of an apply share one, up to the next commit.
func (dep *Deployment) dryRun(ctx context.Context) (Preview, error) {
	if dep.preview == nil {
		p, err := dep.planAtLeader(ctx, WhatIf{})
		if err != nil {
			return p, err
		}
		dep.preview = &p
	}
	return *dep.preview, nil
}

// PlanFrom is like Plan, but plans against a snapshot of a mesh and contacts no agent. The snapshot comes from ganglion
// snapshot save, or from the Data field that Client.Snapshot returns.
func (c *Client) PlanFrom(ctx context.Context, snapshot io.Reader, d Declaration, what WhatIf) (Preview, error) {
	b, err := readSnapshot(snapshot)
	if err != nil {
		return Preview{}, err
	}
	dep, err := c.prepareOffline(ctx, d)
	if err != nil {
		return Preview{}, err
	}
	defer dep.Close()

	b.State = b.State.RaisedToFloor()
	if dep.decl.Intents, err = dep.decl.Intents.WithNetworks(b.State.SpecOf); err != nil {
		return Preview{}, api.Invalid(err)
	}
	dep.images.mesh = admit.ImagesOf(b.State, b.Seen)
	if err := dep.images.resolveAll(ctx, &dep.decl.Intents); err != nil {
		return Preview{}, err
	}
	if err := dep.beginPlan(); err != nil {
		return Preview{}, err
	}

	in, err := admit.CheckIntents(dep.decl.Intents)
	if err != nil {
		return Preview{}, err
	}
	if why := b.State.CheckNoOwnershipConflict(d.Set, in, d.sharesDeclarations()); why != nil && !d.Take {
		return Preview{}, why
	}

	change, err := admit.WhatIfOf(dep.applyRequest(what), state.DisambiguateCronDays(in), b.Voters)
	if err != nil {
		return Preview{}, err
	}
	var uncompared []string
	if change.Put != nil {
		if change.Put.Secrets, uncompared, err = admit.PlannedSecrets(dep.applyRequest(what), b.State, in, nil); err != nil {
			return Preview{}, err
		}
	}

	p := planner.Plan(b.State, b.Seen, change)
	if p.Err != nil {
		return p, p.Err
	}
	p.Warnings = append(p.Warnings, uncompared...)
	if change.Put != nil {
		b.Seen.Settled = true // a snapshot gets no further reports
		p.SetRisks(api.Accepting(admit.Risks(b.State, b.Seen, *change.Put), d.Accept, d.PartVolumes))
		dep.dropRisksOfKeptData(&p)
	}

	if len(p.Refused) > 0 {
		var lines []string
		for _, k := range b.State.SigningPolicy().Keys {
			lines = append(lines, k.Key)
		}
		p.Refused, err = dep.packages.recheckUnsignedPackages(ctx, p.Refused, parseTrustedKeys(lines), false)
	}
	return withNonNilLists(p), err
}

// beginPlan rejects an empty input file, as Apply does. It then reports the images that have changed.
func (dep *Deployment) beginPlan() error {
	if dep.decl.Path != "" {
		if err := dep.decl.checkNotEmpty("plan"); err != nil {
			return err
		}
	}
	dep.images.reportChangedDigests()
	return nil
}

// withNonNilLists replaces nil lists of a preview by empty ones, so that scripts never see null.
func withNonNilLists(p Preview) Preview {
	emptyIfNil(&p.Changes)
	emptyIfNil(&p.Moves)
	emptyIfNil(&p.Unplaced)
	emptyIfNil(&p.Placed)
	emptyIfNil(&p.Ended)
	emptyIfNil(&p.Down)
	emptyIfNil(&p.Capacity)
	return p
}

// emptyIfNil replaces a nil list by an empty one.
func emptyIfNil[T any](list *[]T) {
	if *list == nil {
		*list = []T{}
	}
}
