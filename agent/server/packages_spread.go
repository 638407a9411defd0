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
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// A host that is silent or stuck while it fetches a package is given up after deafFor, or after
// passOver if another host can be asked.
const (
	deafFor  = 8 * time.Second
	passOver = 2 * time.Second
)

// postSpread ensures that enough hosts have a package before an app names it: two voters, or
// all hosts but workers where there are fewer.
func (s *packagesAPI) postSpread(r *http.Request, _ []byte) (any, error) {
	d, err := digestIn(r)
	if err != nil {
		return nil, err
	}
	targets, need, err := s.holders(r.Context(), d)
	if err != nil {
		return nil, err
	}
	from := ""
	if s.artifacts.Has(d) {
		from = s.self.Name
	}
	hosts, err := s.spread(r.Context(), d, from, targets, need)
	if err != nil {
		return nil, err
	}
	return api.ArtifactSpread{Digest: string(d), Hosts: hosts}, nil
}

// target is a host that may be asked to hold a package.
type target struct{ name, addr string }

// holders returns the hosts that may hold d, in order of preference, and how many must.
func (s *packagesAPI) holders(ctx context.Context, d artifact.Digest) ([]target, int, error) {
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
	if len(names) < need { // a mesh of one or two, or one that lost most voters
		names = slices.Collect(maps.Keys(addr))
		need = min(need, len(names))
	}
	var out []target
	for _, name := range packages.Share(d, slices.Sorted(slices.Values(names))) {
		out = append(out, target{name, addr[name]})
	}
	return out, need, nil
}

// spread gets a package onto need of the targets, and tries the next target after each failure.
func (s *packagesAPI) spread(ctx context.Context, d artifact.Digest, from string, targets []target, need int) ([]string, error) {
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
				patience := deafFor
				if next < len(targets) {
					patience = passOver
				}
				mu.Unlock()
				err := s.hold(ctx, d, from, t, patience)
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

// hold asks a host to fetch a package until it has it. If that host cannot reach this one, hold
// pushes the package.
func (s *packagesAPI) hold(ctx context.Context, d artifact.Digest, from string, t target, patience time.Duration) error {
	q := url.Values{}
	if from != "" && from != t.name {
		q.Set("from", from)
	}
	heard, sent := time.Now(), false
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
			if err := s.send(ctx, d, t); err != nil {
				s.log.Debug("send package", "package", d.Short(), "host", t.name, "error", err)
			}
			heard = time.Now()
		case err == nil && (st.Failed || st.Stuck && time.Since(heard) > patience):
			return errors.New(st.Why)
		case err == nil && !st.Stuck: // in progress or queued
			heard = time.Now()
		case err != nil && time.Since(heard) > patience:
			return err
		}
		if err != nil {
			pause.For(ctx, 200*time.Millisecond)
		}
	}
}

// send pushes a package that this host has to another.
func (s *packagesAPI) send(ctx context.Context, d artifact.Digest, t target) error {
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
	for host, list := range s.localLists(r.Context()) {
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

// localLists asks all hosts for their packages, and omits hosts that do not answer.
func (s *packagesAPI) localLists(ctx context.Context) map[string][]api.LocalArtifact {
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
	d, err := digestIn(r)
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

// releaseTime is how long the hosts may take to hear of a deletion, and to stop its copies.
const releaseTime = 15 * time.Second

// removeEverywhere removes a package from all hosts. A host that still uses it gets releaseTime.
func (s *packagesAPI) removeEverywhere(ctx context.Context, d artifact.Digest) (any, error) {
	late := time.Now().Add(releaseTime)
	var hosts []string
	var failed []error
	for host, list := range s.localLists(ctx) {
		if !slices.ContainsFunc(list, func(l api.LocalArtifact) bool { return l.Digest == string(d) }) {
			continue
		}
		m, _ := gossip.Find(s.pool.Members(), host)
		remove := func() error { return s.links.To(m).Delete(ctx, "/v1/local/artifacts/"+string(d), nil) }
		err := remove()
		for api.CodeOf(err) == api.CodeRejected && time.Now().Before(late) && pause.For(ctx, 200*time.Millisecond) {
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
