package control

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// listEarlierPackages lists the packages that only earlier app versions use, which a host may remove to free space.
func (ctl *Control) listEarlierPackages(ctx context.Context, tx *transaction, _ None) ([]state.RollbackOnlyPackage, error) {
	st, obs, err := awaitReportsAndReadState(ctx, tx)
	if err != nil {
		return nil, err
	}
	list := append([]state.RollbackOnlyPackage{}, state.RollbackOnlyPackages(st, obs)...)
	if name, ok := tx.caller.Worker(); ok {
		own := st.AssignmentsOf(name)
		list = slices.DeleteFunc(list, func(p state.RollbackOnlyPackage) bool { return !own.NeedsPackage(p.Digest) })
	}
	return list, nil
}

// prunePackages has every host remove the packages and unpacked files that no copy uses.
func (ctl *Control) prunePackages(ctx context.Context, _ *transaction, req api.ArtifactPrune) ([]api.ArtifactPruned, error) {
	hosts := aliveMembers(ctl.pool.Members())
	out := make([]api.ArtifactPruned, len(hosts))
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() {
			if err := ctl.connections.ClientForMember(h).Post(ctx, "/v1/local/artifacts/prune", nil, req, &out[i]); err != nil {
				out[i].Error = err.Error()
			}
			out[i].Host = h.Name
		})
	}
	asking.Wait()
	slices.SortFunc(out, func(a, b api.ArtifactPruned) int { return strings.Compare(a.Host, b.Host) })
	return out, nil
}

func (ctl *Control) pruneLocalPackages(ctx context.Context, _ *transaction, req api.ArtifactPrune) (api.ArtifactPruned, error) {
	freed, err := ctl.cfg.Packages.Prune(ctx, req.All)
	out := api.ArtifactPruned{Host: ctl.self.Name, Freed: freed}
	if err != nil {
		out.Error = err.Error()
	}
	return out, nil
}

// missingPackagesFinder returns a function that lists the packages of a version which no host has. That function asks the
// other hosts at most once, and only if this host lacks a package.
func (ctl *Control) missingPackagesFinder(ctx context.Context) func(intent.App) []string {
	onHosts := sync.OnceValue(func() map[string]bool {
		digests := map[string]bool{}
		for _, list := range ctl.packagesByHost(ctx) {
			for _, l := range list {
				digests[l.Digest] = digests[l.Digest] || l.Size > 0
			}
		}
		return digests
	})
	return func(app intent.App) []string {
		return slices.DeleteFunc(state.DigestsOf(app), func(d string) bool {
			return ctl.cfg.Artifacts.Has(artifact.Digest(d)) || d == app.Run.Digest && strings.HasPrefix(app.Run.Artifact, "https://") || onHosts()[d]
		})
	}
}

// checkRollbackPackages refuses a rollback to an earlier version if one of that version's packages is on no host.
func (ctl *Control) checkRollbackPackages(ctx context.Context, app state.App, version string) error {
	run := app.Versions[version].Run
	if version == app.Version || version == app.Stable {
		return nil
	}

	missing := ctl.missingPackagesFinder(ctx)(app.Versions[version])
	if len(missing) == 0 {
		return nil
	}

	what := "package " + artifact.Digest(missing[0]).Short()
	if run.Image != "" && !slices.Contains(app.Versions[version].Sources(), missing[0]) {
		what = "all of its image " + run.Image
	}
	return api.Errorf(api.CodeRejected,
		"roll back app %s to version %s: no host that answers has %s; earlier versions are removed when a disk is short, and by artifact prune; "+
			"apply the files of that version again; nothing was changed", app.Spec.Name, version, what)
}
