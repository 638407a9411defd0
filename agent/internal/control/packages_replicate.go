package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// A host that is silent or stuck while it fetches a package is given up after lastHostTimeout, or after the shorter
// nextHostTimeout if another host can be tried.
const (
	lastHostTimeout = 8 * time.Second
	nextHostTimeout = 2 * time.Second
)

// spreadPackage ensures that enough hosts have a package before an app refers to it. That is two voters, or in a mesh with
// fewer voters up to two hosts that are not workers.
func (ctl *Control) spreadPackage(ctx context.Context, _ *transaction, digest string) (api.ArtifactSpread, error) {
	d, err := parseDigest(digest)
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	targets, need, err := ctl.replicationTargets(ctx, d)
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	from := ""
	if ctl.cfg.Artifacts.Has(d) {
		from = ctl.self.Name
	}
	hosts, err := ctl.replicatePackage(ctx, d, from, targets, need)
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	return api.ArtifactSpread{Digest: string(d), Hosts: hosts}, nil
}

// replicationTarget is a host that may be asked to store a package.
type replicationTarget struct{ name, addr string }

// replicationTargets returns the hosts that may store the package d, in order of preference, and how many of them must.
func (ctl *Control) replicationTargets(ctx context.Context, d artifact.Digest) ([]replicationTarget, int, error) {
	addr := map[string]string{}
	for _, h := range ctl.pool.Members() {
		if h.Status == gossip.StatusAlive && h.Tags[mesh.TagMesh] != "" && !mesh.IsWorker(h) {
			addr[h.Name] = h.Tags[mesh.TagMesh]
		}
	}
	addr[ctl.self.Name] = ctl.self.Addr()

	var peers []api.Peer
	ctx, cancel := context.WithTimeout(ctx, mesh.LeaderTimeout)
	defer cancel()
	if err := ctl.connections.Client(ctl.self.Addr()).Get(ctx, "/v1/peers", nil, &peers); err != nil {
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
	for _, name := range packages.RankHostsForPackage(d, slices.Sorted(slices.Values(names))) {
		out = append(out, replicationTarget{name, addr[name]})
	}
	return out, need, nil
}

// replicatePackage copies a package to the targets, in order, until the required number of them have it. A target that fails
// is replaced by the next one. It returns the hosts that have the package.
func (ctl *Control) replicatePackage(
	ctx context.Context, d artifact.Digest, sourceHost string, targets []replicationTarget, required int,
) ([]string, error) {
	var (
		mu      sync.Mutex
		next    int
		hosts   []string
		failed  []error
		workers sync.WaitGroup
	)

	for range required {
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
				err := ctl.storeOnHost(ctx, d, sourceHost, t, timeout)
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

	if len(hosts) < required {
		code := api.CodeRejected
		if sourceHost == "" && len(hosts) == 0 {
			code = api.CodeNotFound
		}
		return nil, api.Errorf(code, "spread package %s to %d hosts: only %d have it: %v; nothing was changed",
			d.Short(), required, len(hosts), errors.Join(failed...))
	}
	slices.Sort(hosts)
	return hosts, nil
}

// storeOnHost asks a host to fetch a package, and waits until the host has it. If that host cannot reach this one, storeOnHost
// uploads the package instead.
func (ctl *Control) storeOnHost(ctx context.Context, d artifact.Digest, sourceHost string, t replicationTarget, timeout time.Duration) error {
	q := url.Values{}
	if sourceHost != "" && sourceHost != t.name {
		q.Set("from", sourceHost)
	}
	lastProgress, sent := time.Now(), false
	for {
		var st peerapi.ArtifactFetch
		err := ctl.connections.Client(t.addr).Post(ctx, "/v1/local/artifacts/"+string(d)+"/fetch", q, struct{}{}, &st)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil && st.Have:
			return nil
		case err == nil && st.Stuck && sourceHost == ctl.self.Name && !sent:
			sent = true
			if err := ctl.uploadToHost(ctx, d, t); err != nil {
				ctl.log.Debug("send package", "package", d.Short(), "host", t.name, "error", err)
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
func (ctl *Control) uploadToHost(ctx context.Context, d artifact.Digest, t replicationTarget) error {
	f, err := ctl.cfg.Artifacts.Open(d)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return ctl.connections.BulkClient(t.addr).PutArtifact(ctx, string(d), ctl.cfg.Artifacts.Name(d), f, info.Size())
}

// listPackages lists the packages of the whole mesh.
func (ctl *Control) listPackages(ctx context.Context, tx *transaction, _ None) ([]api.Artifact, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}

	found := map[string]*api.Artifact{}
	entryFor := func(digest string) *api.Artifact {
		if found[digest] == nil {
			found[digest] = &api.Artifact{Digest: digest, Hosts: []string{}, Apps: []string{}, SignedBy: append([]string{}, state.SignedBy(digest)...)}
		}
		return found[digest]
	}

	for _, app := range state.Apps() {
		for _, p := range app.Packages() {
			if ref, ok, _ := packages.RefOf(p.Run()); ok {
				if a := entryFor(string(ref.Digest)); !slices.Contains(a.Apps, app.Spec.Name) {
					a.Apps = append(a.Apps, app.Spec.Name)
				}
			}
		}
	}

	for host, list := range ctl.packagesByHost(ctx) {
		for _, l := range list {
			if a := entryFor(l.Digest); l.Size > 0 {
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
	return tx.caller.VisibleArtifacts(out), nil
}

// packagesByHost asks all hosts for their packages, and omits hosts that do not answer.
func (ctl *Control) packagesByHost(ctx context.Context) map[string][]api.LocalArtifact {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	alive := aliveMembers(ctl.pool.Members())
	return callEachHost(ctx, alive, len(alive), func(ctx context.Context, m gossip.Member) (list []api.LocalArtifact, err error) {
		if err = ctl.connections.ClientForMember(m).Get(ctx, "/v1/local/artifacts", nil, &list); err != nil {
			ctl.log.Debug("list packages", "host", m.Name, "error", err)
		}
		return list, err
	})
}

// deletePackage removes a package from all hosts, unless an app needs it.
func (ctl *Control) deletePackage(ctx context.Context, tx *transaction, digest string) (api.ArtifactSpread, error) {
	d, err := parseDigest(digest)
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	st, err := tx.read(ctx)
	if err != nil {
		return api.ArtifactSpread{}, err
	}

	for _, app := range st.Apps() {
		for _, p := range app.Packages() {
			if ref, ok, _ := packages.RefOf(p.Run()); ok && ref.Digest == d {
				return api.ArtifactSpread{}, api.Errorf(api.CodeRejected, "remove package %s: app %s names it, now or in a version that is kept; "+
					"delete the app first, or remove the packages of earlier versions with ganglion artifact prune", d.Short(), app.Spec.Name)
			}
		}
	}
	for _, n := range state.ImagesOf(st).Named {
		if slices.ContainsFunc(n.Packages(), func(p state.Package) bool { return p.Artifact == string(d) }) {
			return api.ArtifactSpread{}, api.Errorf(api.CodeRejected, "remove package %s: it belongs to the image %s; run ganglion image remove %[2]s first", d.Short(), n.Name)
		}
	}
	for _, p := range st.Programs() {
		if slices.ContainsFunc(p.Packages(), func(p state.Package) bool { return p.Artifact == string(d) || p.Digest == string(d) }) {
			return api.ArtifactSpread{}, api.Errorf(api.CodeRejected, "remove package %s: the live program %s needs it; run ganglion live delete %[2]s first", d.Short(), p.Set)
		}
	}

	return ctl.removeEverywhere(ctx, d)
}

// releaseTimeout is how long the hosts may take to learn that an app was deleted, and to stop its copies.
const releaseTimeout = 15 * time.Second

// removeEverywhere removes a package from all hosts. It retries for releaseTimeout on a host that still uses the package.
func (ctl *Control) removeEverywhere(ctx context.Context, d artifact.Digest) (api.ArtifactSpread, error) {
	deadline := time.Now().Add(releaseTimeout)
	var hosts []string
	var failed []error
	for host, list := range ctl.packagesByHost(ctx) {
		if !slices.ContainsFunc(list, func(l api.LocalArtifact) bool { return l.Digest == string(d) }) {
			continue
		}
		m, _ := gossip.Find(ctl.pool.Members(), host)
		remove := func() error {
			return ctl.connections.ClientForMember(m).Delete(ctx, "/v1/local/artifacts/"+string(d), nil)
		}
		err := remove()
		for api.CodeOf(err) == api.CodeRejected && time.Now().Before(deadline) && sleep.For(ctx, 200*time.Millisecond) {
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
		return api.ArtifactSpread{}, api.Errorf(api.CodeRejected, "remove package %s: %v", d.Short(), errors.Join(failed...))
	case len(hosts) == 0:
		return api.ArtifactSpread{}, api.Errorf(api.CodeNotFound, "remove package %s: no host has it (ganglion artifact list)", d.Short())
	}
	slices.Sort(hosts)
	return api.ArtifactSpread{Digest: string(d), Hosts: hosts}, nil
}
