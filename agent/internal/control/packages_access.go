package control

import (
	"context"
	"net/url"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// checkPackageAccess refuses packages that only other apps use, unless the operator has pushed them too. It runs on the leader.
func (ctl *Control) checkPackageAccess(ctx context.Context, st *state.State, op api.Operator, wanted []state.Package) error {
	if !op.Scoped() || len(wanted) == 0 {
		return nil
	}
	users, foreign := rights.PackageUsersFor(st, op), []string{}
	for _, p := range wanted {
		parts := []state.Package{p}
		if p.Kind == state.PackageImage && !users.IsOwn(p) { // hosts unpack the layers that the image lists, whatever was declared
			im, err := ctl.fetchImage(ctx, artifact.Digest(p.Artifact))
			if err != nil {
				return err
			}
			parts = state.NamedImage{Digest: p.Artifact, Layers: im.Layers()}.Packages()
		}
		for _, part := range parts {
			if users.IsForeign(part) {
				foreign = append(foreign, rights.DigestOf(part))
			}
		}
	}
	if len(foreign) == 0 {
		return nil
	}

	pushed := map[string]bool{}
	for _, list := range ctl.packagesByHost(ctx) {
		for _, l := range list {
			pushed[l.Digest] = pushed[l.Digest] || slices.Contains(l.PushedBy, op.ID)
		}
	}
	for _, digest := range foreign {
		if !pushed[digest] {
			return api.Errorf(api.CodeDenied, "use package %s: it belongs to an app that operator %s may not read; "+
				"push it with this login, or name its files or its image and not its digest", artifact.Digest(digest).Short(), op.Name)
		}
	}
	return nil
}

// checkPackagesOfApps is checkPackageAccess for the programs, images and sources that apps declare.
func (ctl *Control) checkPackagesOfApps(ctx context.Context, st *state.State, caller rights.Caller, apps []intent.App) error {
	var wanted []state.Package
	for _, app := range apps {
		wanted = append(wanted, state.App{Versions: map[string]intent.App{"": app}}.Packages()...)
	}
	return ctl.checkPackageAccess(ctx, st, caller.Operator, wanted)
}

// checkMayReadPackage is checkPackageAccess on any host. A package that the caller may not read counts as absent, so a
// client that has its content pushes it.
func (ctl *Control) checkMayReadPackage(ctx context.Context, caller rights.Caller, d artifact.Digest) error {
	if !caller.Rights().Scoped() {
		return nil
	}
	path := "/v1/operators/" + url.PathEscape(caller.Operator.ID)
	err := ctl.connections.Client(ctl.self.Addr()).Get(ctx, path, url.Values{"package": {string(d)}}, &api.Operator{})
	if api.CodeOf(err) == api.CodeDenied {
		return api.Errorf(api.CodeNotFound, "%v", err)
	}
	return err
}
