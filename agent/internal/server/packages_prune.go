package server

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// getEarlierVersionPackages lists the packages that only earlier app versions use, which a host may remove to free space.
func (pa *packagesAPI) getEarlierVersionPackages(r *http.Request, _ []byte) (any, error) {
	st, obs, err := awaitReportsAndReadState(r.Context(), pa.raft, pa.leader)
	if err != nil {
		return nil, err
	}
	list := append([]state.RollbackOnlyPackage{}, state.RollbackOnlyPackages(st, obs)...)
	if name, ok := workerOf(r); ok {
		own := st.AssignmentsOf(name)
		list = slices.DeleteFunc(list, func(p state.RollbackOnlyPackage) bool { return !own.NeedsPackage(p.Digest) })
	}
	return list, nil
}

// postPrune has every host remove the packages and unpacked files that no copy uses.
func (pa *packagesAPI) postPrune(r *http.Request, body []byte) (any, error) {
	var req api.ArtifactPrune
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	hosts := slices.DeleteFunc(slices.Clone(pa.pool.Members()), func(h gossip.Member) bool { return h.Status != gossip.StatusAlive })
	out := make([]api.ArtifactPruned, len(hosts))
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() {
			if err := pa.connections.ClientForMember(h).Post(r.Context(), "/v1/local/artifacts/prune", nil, req, &out[i]); err != nil {
				out[i].Error = err.Error()
			}
			out[i].Host = h.Name
		})
	}
	asking.Wait()
	slices.SortFunc(out, func(a, b api.ArtifactPruned) int { return strings.Compare(a.Host, b.Host) })
	return out, nil
}

func (pa *packagesAPI) postLocalPrune(r *http.Request, body []byte) (any, error) {
	var req api.ArtifactPrune
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	freed, err := pa.packages.Prune(r.Context(), req.All)
	out := api.ArtifactPruned{Host: pa.self.Name, Freed: freed}
	if err != nil {
		out.Error = err.Error()
	}
	return out, nil
}

// checkRollbackPackages refuses a rollback to an earlier version if one of that version's packages is on no host.
func (pa *packagesAPI) checkRollbackPackages(ctx context.Context, app state.App, version string) error {
	run := app.Versions[version].Run
	if version == app.Version || version == app.Stable {
		return nil
	}

	missing := slices.DeleteFunc(state.DigestsOf(app.Versions[version]), func(d string) bool {
		return pa.artifacts.Has(artifact.Digest(d)) || d == run.Digest && strings.HasPrefix(run.Artifact, "https://")
	})
	if len(missing) == 0 {
		return nil
	}

	for _, list := range pa.packagesByHost(ctx) {
		for _, l := range list {
			missing = slices.DeleteFunc(missing, func(d string) bool { return d == l.Digest && l.Size > 0 })
		}
	}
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
