package client

import (
	"context"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// offersKeptData reports whether a risk is an empty start that kept data can prevent.
func offersKeptData(r api.Risk) bool { return r.Kept != nil }

// takeKeptData returns the risks without the empty starts, if the declaration or its OfferKeptData takes the kept data. It
// notes that data for restoreKeptData.
func (dep *Deployment) takeKeptData(risks []api.Risk) []api.Risk {
	offers := slices.DeleteFunc(slices.Clone(risks), func(r api.Risk) bool { return !offersKeptData(r) })
	if len(offers) == 0 {
		return risks
	}
	if offer := dep.decl.OfferKeptData; !dep.decl.KeptData && offer != nil && len(api.RefusedRisks(offers)) > 0 {
		dep.decl.KeptData = offer(offers)
	}
	if !dep.decl.KeptData {
		return risks
	}

	dep.kept = nil
	for _, r := range offers {
		dep.kept = append(dep.kept, *r.Kept)
	}
	return slices.DeleteFunc(slices.Clone(risks), offersKeptData)
}

// appsAwaitingKeptData returns the apps that stay stopped until the kept data is in place. All new apps do, because one of
// them may fill an empty database.
func (dep *Deployment) appsAwaitingKeptData(ctx context.Context) ([]string, error) {
	if len(dep.kept) == 0 {
		return nil, nil
	}
	mesh, err := dep.existingApps(ctx)
	var transfers []volumeTransfer
	for _, k := range dep.kept {
		transfers = append(transfers, volumeTransfer{app: k.Copy.App})
	}
	return appsAwaitingData(dep.decl.Intents.Apps, transfers, mesh), err
}

// restoreKeptData gives the copies of stopped new apps the data that was kept under their names.
func (dep *Deployment) restoreKeptData(ctx context.Context) error {
	for i, k := range dep.kept {
		if err := dep.restoreKeptCopy(ctx, k); err != nil {
			steps := ""
			for _, left := range dep.kept[i:] {
				steps += left.RestoreCommand() + ", and then "
			}
			return fmt.Errorf("apply: restore the kept data of %s: %w. The apps are declared, and stay stopped; run %sganglion start for each new app", k.Copy, err, steps)
		}
	}
	return nil
}

func (dep *Deployment) restoreKeptCopy(ctx context.Context, k topology.KeptData) error {
	apps := dep.decl.Intents.Apps
	if _, err := dep.client.awaitPlacement(ctx, apps[slices.IndexFunc(apps, func(a intent.App) bool { return a.Name == k.Copy.App })]); err != nil {
		return err
	}
	change, err := dep.client.Recover(ctx, k.Copy.String(), api.RecoverRequest{Kept: k.ID})
	if err != nil {
		return err
	}
	if _, err := change.Wait(ctx, 0); err != nil {
		return err
	}
	dep.client.notifyf(NoticeNote, "%s has its kept data from %s", k.Copy, k.Host)
	return nil
}
