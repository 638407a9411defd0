package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// A host that is silent or stuck while it fetches a package is given up after lastHostTimeout, or after the shorter
// nextHostTimeout if another host can be tried.
const (
	lastHostTimeout = 8 * time.Second
	nextHostTimeout = 2 * time.Second
)

// postReplicatePackage ensures that enough hosts have a package before an app refers to it. That is two voters, or in a mesh with
// fewer voters up to two hosts that are not workers.
func (s *packagesAPI) postReplicatePackage(r *http.Request, _ []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	targets, need, err := s.replicationTargets(r.Context(), d)
	if err != nil {
		return nil, err
	}
	from := ""
	if s.artifacts.Has(d) {
		from = s.self.Name
	}
	hosts, err := s.replicatePackage(r.Context(), d, from, targets, need)
	if err != nil {
		return nil, err
	}
	return api.ArtifactSpread{Digest: string(d), Hosts: hosts}, nil
}

// replicationTarget is a host that may be asked to store a package.
type replicationTarget struct{ name, addr string }

// replicationTargets returns the hosts that may store the package d, in order of preference, and how many of them must.
func (s *packagesAPI) replicationTargets(ctx context.Context, d artifact.Digest) ([]replicationTarget, int, error) {
	addr := map[string]string{}
	for _, h := range s.pool.Members() {
		if h.Status == gossip.StatusAlive && h.Tags[mesh.TagMesh] != "" && !mesh.IsWorker(h) {
			addr[h.Name] = h.Tags[mesh.TagMesh]
		}
	}
	addr[s.self.Name] = s.self.Addr()

	var peers []api.Peer
	ctx, cancel := context.WithTimeout(ctx, mesh.LeaderTimeout)
	defer cancel()
	if err := s.links.Client(s.self.Addr()).Get(ctx, "/v1/peers", nil, &peers); err != nil {
		return nil, 0, err
	}
	var names []string
	for _, p := range peers {
		if p.Voter && addr[p.Name] != "" {
			names = append(names, p.Name)
		}
	}

	need := packages.Holders
	// Too few voters are alive, as in a tiny mesh. Fall back to all live hosts except workers, which are less trusted.
	if len(names) < need {
		names = slices.Collect(maps.Keys(addr))
		need = min(need, len(names))
	}

	var out []replicationTarget
	for _, name := range packages.Share(d, slices.Sorted(slices.Values(names))) {
		out = append(out, replicationTarget{name, addr[name]})
	}
	return out, need, nil
}

// replicatePackage copies a package to the targets, in order, until the required number of them have it. A target that fails
// is replaced by the next one. It returns the hosts that have the package.
func (s *packagesAPI) replicatePackage(ctx context.Context, d artifact.Digest, from string, targets []replicationTarget, need int) ([]string, error) {
	var (
		mu      sync.Mutex
		next    int
		hosts   []string
		failed  []error
		workers sync.WaitGroup
	)

	for range need {
		workers.Go(func() {
			for {
				mu.Lock()
				if next == len(targets) {
					mu.Unlock()
					return
				}
				t := targets[next]
				next++
				timeout := lastHostTimeout
				if next < len(targets) {
					timeout = nextHostTimeout
				}
				mu.Unlock()
				err := s.storeOnHost(ctx, d, from, t, timeout)
				mu.Lock()
				if err == nil {
					hosts = append(hosts, t.name)
					mu.Unlock()
					return
				}
				failed = append(failed, fmt.Errorf("%s: %w", t.name, err))
				mu.Unlock()
			}
		})
	}
	workers.Wait()

	if len(hosts) < need {
		code := api.CodeRejected
		if from == "" && len(hosts) == 0 {
			code = api.CodeNotFound
		}
		return nil, api.Errorf(code, "spread package %s to %d hosts: only %d have it: %v; nothing was changed", d.Short(), need, len(hosts), errors.Join(failed...))
	}
	slices.Sort(hosts)
	return hosts, nil
}

// storeOnHost asks a host to fetch a package, and waits until the host has it. If that host cannot reach this one, storeOnHost
// uploads the package instead.
func (s *packagesAPI) storeOnHost(ctx context.Context, d artifact.Digest, from string, t replicationTarget, timeout time.Duration) error {
	q := url.Values{}
	if from != "" && from != t.name {
		q.Set("from", from)
	}
	lastProgress, sent := time.Now(), false
	for {
		var st api.ArtifactFetch
		err := s.links.Client(t.addr).Post(ctx, "/v1/local/artifacts/"+string(d)+"/fetch", q, struct{}{}, &st)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil && st.Have:
			return nil
		case err == nil && st.Stuck && from == s.self.Name && !sent:
			sent = true
			if err := s.uploadToHost(ctx, d, t); err != nil {
				s.log.Debug("send package", "package", d.Short(), "host", t.name, "error", err)
			}
			lastProgress = time.Now()
		case err == nil && (st.Failed || st.Stuck && time.Since(lastProgress) > timeout):
			return errors.New(st.Why)
		case err == nil && !st.Stuck: // in progress or queued
			lastProgress = time.Now()
		case err != nil && time.Since(lastProgress) > timeout:
			return err
		}
		if err != nil {
			sleep.For(ctx, 200*time.Millisecond)
		}
	}
}

// uploadToHost pushes a package that this host has to another.
func (s *packagesAPI) uploadToHost(ctx context.Context, d artifact.Digest, t replicationTarget) error {
	f, err := s.artifacts.Open(d)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return s.links.BulkClient(t.addr).PutArtifact(ctx, string(d), s.artifacts.Name(d), f, info.Size())
}

// getArtifacts lists the packages of the whole mesh.
func (s *packagesAPI) getArtifacts(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}

	found := map[string]*api.Artifact{}
	at := func(digest string) *api.Artifact {
		if found[digest] == nil {
			found[digest] = &api.Artifact{Digest: digest, Hosts: []string{}, Apps: []string{}, SignedBy: append([]string{}, state.SignedBy(digest)...)}
		}
		return found[digest]
	}

	for _, app := range state.Apps() {
		for _, p := range app.Packages() {
			if ref, ok, _ := packages.RefOf(p.Run()); ok {
				if a := at(string(ref.Digest)); !slices.Contains(a.Apps, app.Spec.Name) {
					a.Apps = append(a.Apps, app.Spec.Name)
				}
			}
		}
	}

	for host, list := range s.packagesByHost(r.Context()) {
		for _, l := range list {
			if a := at(l.Digest); l.Size > 0 {
				a.Size, a.Hosts = l.Size, append(a.Hosts, host)
				a.Name = max(a.Name, l.Name)
			}
		}
	}

	out := []api.Artifact{}
	for _, digest := range slices.Sorted(maps.Keys(found)) {
		slices.Sort(found[digest].Hosts)
		out = append(out, *found[digest])
	}
	return visibleArtifacts(r, out), nil
}

// packagesByHost asks all hosts for their packages, and omits hosts that do not answer.
func (s *packagesAPI) packagesByHost(ctx context.Context) map[string][]api.LocalArtifact {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	out := map[string][]api.LocalArtifact{}
	for _, h := range s.pool.Members() {
		if h.Status != gossip.StatusAlive {
			continue
		}
		asking.Go(func() {
			var list []api.LocalArtifact
			if err := s.links.To(h).Get(ctx, "/v1/local/artifacts", nil, &list); err != nil {
				s.log.Debug("list packages", "host", h.Name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			out[h.Name] = list
		})
	}
	asking.Wait()
	return out
}

// deleteArtifact removes a package from all hosts, unless an app needs it.
func (s *packagesAPI) deleteArtifact(r *http.Request, _ []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}

	for _, app := range state.Apps() {
		for _, p := range app.Packages() {
			if ref, ok, _ := packages.RefOf(p.Run()); ok && ref.Digest == d {
				return nil, api.Errorf(api.CodeRejected, "remove package %s: app %s names it, now or in a version that is kept; delete the app first, or remove the packages of earlier versions with ganglion artifact prune", d.Short(), app.Spec.Name)
			}
		}
	}
	for _, n := range topology.ImagesOf(state).Named {
		if slices.ContainsFunc(n.Packages(), func(p topology.Package) bool { return p.Artifact == string(d) }) {
			return nil, api.Errorf(api.CodeRejected, "remove package %s: it belongs to the image %s; run ganglion image remove %[2]s first", d.Short(), n.Name)
		}
	}
	for _, p := range state.Programs() {
		if slices.ContainsFunc(p.Packages(), func(p topology.Package) bool { return p.Artifact == string(d) || p.Digest == string(d) }) {
			return nil, api.Errorf(api.CodeRejected, "remove package %s: the live program %s needs it; run ganglion live delete %[2]s first", d.Short(), p.Set)
		}
	}

	return s.removeEverywhere(r.Context(), d)
}

// releaseTimeout is how long the hosts may take to learn that an app was deleted, and to stop its copies.
const releaseTimeout = 15 * time.Second

// removeEverywhere removes a package from all hosts. It retries for releaseTimeout on a host that still uses the package.
func (s *packagesAPI) removeEverywhere(ctx context.Context, d artifact.Digest) (any, error) {
	late := time.Now().Add(releaseTimeout)
	var hosts []string
	var failed []error
	for host, list := range s.packagesByHost(ctx) {
		if !slices.ContainsFunc(list, func(l api.LocalArtifact) bool { return l.Digest == string(d) }) {
			continue
		}
		m, _ := gossip.Find(s.pool.Members(), host)
		remove := func() error { return s.links.To(m).Delete(ctx, "/v1/local/artifacts/"+string(d), nil) }
		err := remove()
		for api.CodeOf(err) == api.CodeRejected && time.Now().Before(late) && sleep.For(ctx, 200*time.Millisecond) {
			err = remove()
		}
		if err != nil {
			failed = append(failed, err)
			continue
		}
		hosts = append(hosts, host)
	}

	switch {
	case len(failed) > 0:
		return nil, api.Errorf(api.CodeRejected, "remove package %s: %v", d.Short(), errors.Join(failed...))
	case len(hosts) == 0:
		return nil, api.Errorf(api.CodeNotFound, "remove package %s: no host has it (ganglion artifact list)", d.Short())
	}
	slices.Sort(hosts)
	return api.ArtifactSpread{Digest: string(d), Hosts: hosts}, nil
}
