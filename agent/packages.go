package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/signature"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// packageCache decides which packages this host keeps, and where it fetches them.
type packageCache struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	raft        *mesh.LocalRaftServer
	cfg         *Config
	store       *store
	assignments *assignmentStore
	warnings    *mesh.HostWarnings
	log         *slog.Logger
	runsImages  bool

	artifacts   *artifact.Store
	manager     *packages.Manager
	raftChanged chan struct{} // signalled when this host's Raft server starts or stops; capacity 1
	updating    sync.Mutex    // serialises calls of updateWantedPackages

}

// maxPackageSources is how many hosts are asked for a package at once, besides the voters.
const maxPackageSources = 24

// newPackageCache returns a cache that is not yet open.
func newPackageCache(m *meshMember) *packageCache {
	return &packageCache{
		self: m.self, pool: m.pool, connections: m.connections, raft: m.raft,
		cfg: m.cfg, store: m.store, assignments: m.assignments, warnings: m.warnings, log: m.log, runsImages: m.driver.imageArch != "",
	}
}

func (pc *packageCache) open() error {
	store, err := artifact.Open(artifact.Config{
		Dir: pc.store.path(dirArtifacts), Logger: pc.log, MakeRoom: func(ctx context.Context, need int64) { pc.manager.EnsureFreeSpace(ctx, need) },
	})
	if err != nil {
		return err
	}
	fetcher, err := artifact.NewFetcher(artifact.FetcherConfig{Store: store, Rate: pc.cfg.ArtifactRate, Logger: pc.log})
	if err != nil {
		return err
	}
	pc.artifacts, pc.raftChanged = store, make(chan struct{}, 1)
	pc.manager, err = packages.New(packages.Config{
		Store: store, Fetcher: fetcher, Sources: pc.packageSources, Bound: pc.cfg.ArtifactCache, Admit: pc.verifyBeforeUnpack,
		Earlier: pc.packagesOfEarlierVersions, Short: pc.setDiskShortageWarning, Logger: pc.log,
	})
	return err
}

// packagesOfEarlierVersions asks the leader for the packages that only earlier versions use.
func (pc *packageCache) packagesOfEarlierVersions(ctx context.Context) ([]packages.OldVersionPackage, error) {
	ctx, cancel := context.WithTimeout(ctx, mesh.LeaderTimeout)
	defer cancel()
	var list []state.RollbackOnlyPackage
	if err := pc.connections.Client(pc.self.Addr()).Get(ctx, "/v1/artifacts/earlier", nil, &list); err != nil {
		return nil, err
	}
	out := make([]packages.OldVersionPackage, len(list))
	for i, p := range list {
		out[i] = packages.OldVersionPackage{Digest: artifact.Digest(p.Digest), Applied: p.Applied, Previous: p.Previous}
	}
	return out, nil
}

func (pc *packageCache) setDiskShortageWarning(short bool) {
	text := ""
	if short {
		text = "no space for a package below " + pc.store.path(dirArtifacts) +
			", and removing earlier versions does not make enough: free some room or enlarge the disk"
	}
	pc.warnings.Set(troubles.HostFault, "packages", text)
}

// updateWantedPackages gives the package manager the list of packages that this host needs now. It runs before the copies
// get new assignments, so that their packages cannot be evicted.
func (pc *packageCache) updateWantedPackages() {
	pc.updating.Lock()
	defer pc.updating.Unlock()
	w := packages.DesiredPackages{Pinned: map[artifact.Digest]bool{}}
	pc.addAssignedPackages(&w, pc.assignments.Current())
	w.Assigned = maps.Clone(w.Pinned)
	pc.addPackagesToReplicate(&w)
	pc.manager.SetDesiredPackages(w)
}

// addAssignedPackages adds the packages that this host's copies run from, or soon will.
func (pc *packageCache) addAssignedPackages(w *packages.DesiredPackages, assigned state.HostAssignments) {
	add := func(run intent.Run, unpack bool) {
		ref, ok, err := packages.RefOf(run)
		if !ok || err != nil {
			return // an invalid reference is reported later, when a copy asks for the package
		}
		w.Pinned[ref.Digest] = true
		if unpack {
			w.Unpacked = append(w.Unpacked, ref)
		}
	}
	for _, a := range assigned.IncludingBackupTestCopies() {
		add(a.Spec.Run, true)
		for _, source := range a.Spec.Sources() {
			add(state.Package{Artifact: source}.Run(), true)
		}
		for _, b := range a.Borrowed {
			add(state.Package{Artifact: b.Source}.Run(), true)
		}
	}
	for _, p := range assigned.Packages {
		add(p.Run(), p.Next && (p.Kind != state.PackageImage || pc.runsImages))
	}
}

// addPackagesToReplicate adds the packages that this host must store because it is a voter. Each package in use is
// replicated on a subset of the voters. A voter does not download packages that are assigned to other voters, but protects
// them from eviction if it already has them.
func (pc *packageCache) addPackagesToReplicate(w *packages.DesiredPackages) {
	node := pc.raft.Node()
	if node == nil || !mesh.InQuorum(node.Status()) {
		return
	}

	var voters []string
	peers := node.Status().Peers
	for _, p := range peers {
		// In a very small mesh, non-voters store packages too. A mesh of two hosts has one voter, and must be recoverable
		// from the other host if that voter dies.
		if p.Voter || len(peers) <= packages.Holders {
			voters = append(voters, p.ID)
		}
	}

	var all []state.Package
	st := node.State()
	mirrored := map[state.Package]bool{} // packages of mirrored apps; every voter stores them, as any may be the last survivor
	for app := range st.AppEntries() {
		list := app.Packages()
		if all = append(all, list...); len(list) > 0 && hasMirror(st, app.Spec.Name) {
			for _, p := range list {
				mirrored[p] = true
			}
		}
	}
	all = append(all, st.AlwaysRetainedPackages()...)

	// The leader runs these user-supplied programs. Every voter stores their binaries, so that a new leader need not
	// download them first.
	for _, p := range st.Programs() {
		if d, ok := p.Binaries[runtime.GOARCH]; ok {
			w.Stored = append(w.Stored, packages.Ref{Digest: artifact.Digest(d)})
		}
	}
	// Every voter stores the packages of a rolling upgrade, so that they stay available while any one voter restarts.
	if m := st.Maintenance(); m.Active() {
		for _, p := range m.Packages {
			if d, err := artifact.ParseDigest(p.Digest); err == nil {
				w.Stored = append(w.Stored, packages.Ref{Digest: d})
			}
		}
	}

	if len(all) == 0 {
		return
	}
	earlier := map[artifact.Digest]bool{}
	for _, p := range state.RollbackOnlyPackages(st, state.Observations{}) {
		earlier[artifact.Digest(p.Digest)] = true
	}

	for _, p := range all {
		ref, ok, err := packages.RefOf(p.Run())
		if !ok || err != nil {
			continue
		}
		w.Pinned[ref.Digest] = true
		switch share := packages.RankHostsForPackage(ref.Digest, voters); {
		case mirrored[p] && !earlier[ref.Digest]:
			w.Stored = append(w.Stored, ref)
		case !slices.Contains(share[:min(packages.Holders, len(share))], node.ServerID()):
		case earlier[ref.Digest]:
			w.Spare = append(w.Spare, ref)
		default:
			w.Stored = append(w.Stored, ref)
		}
	}
}

// hasMirror reports whether an app, or a member of its group, has a mirror.
func hasMirror(state *state.State, app string) bool {
	members := []string{app}
	if group := state.ColocationGroup(app); group != nil {
		members = group.Apps
	}
	return slices.ContainsFunc(members, func(name string) bool {
		member, _ := state.App(name)
		_, ok := member.Spec.Mirror()
		return ok
	})
}

// run keeps the wanted packages up to date until ctx ends.
func (pc *packageCache) run(ctx context.Context) error {
	const recheckInterval = 30 * time.Second // polling interval, needed because a change of voters sends no signal
	for {
		var stateChanged <-chan struct{}
		if node := pc.raft.Node(); node != nil {
			stateChanged = node.Changed(node.State().Revision())
		}
		pc.updateWantedPackages()
		t := time.NewTimer(recheckInterval)
		select {
		case <-ctx.Done():
		case <-pc.raftChanged:
		case <-stateChanged:
			sleep.For(ctx, 100*time.Millisecond) // changes come in bursts
		case <-t.C:
		}
		t.Stop()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// programArch fetches a package, and returns the architecture that its program needs, or "" for any. It does not unpack the
// package, because only a host with a copy can verify its signature.
func (pc *packageCache) programArch(ctx context.Context, p state.PackagedProgram) (string, error) {
	ref, _, err := packages.RefOf(p.Run())
	if err != nil {
		return "", err
	}
	for {
		changed := pc.manager.Changed()
		st := pc.manager.EnsureDownloaded(p.Run())
		if st.Failed {
			return "", errors.New(st.Why)
		}
		if st.Ready {
			break
		}
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-changed:
		}
	}

	f, err := pc.artifacts.Open(ref.Digest)
	if err != nil {
		return "", err
	}
	defer f.Close()
	head, err := artifact.ReadProgramHead(ctx, f, p.Path, ref.Plain)
	return program.Arch(head), err
}

// packageSources lists the hosts to ask for a package. First comes the host named in the argument, which is known to have
// the package. Then come the hosts with a Raft server, which together hold all packages of apps, and then some others at
// random.
func (pc *packageCache) packageSources(preferredHost string) []artifact.Source {
	var first, voters, others []artifact.Source
	for _, h := range pc.pool.Members() {
		if h.Status != gossip.StatusAlive || h.Name == pc.self.Name || h.Tags[mesh.TagMesh] == "" {
			continue
		}
		src := &meshPackageSource{name: h.Name, client: wire.New("https://"+h.Tags[mesh.TagMesh], pc.connections.BulkTransportFor(h), h.Tags[mesh.TagMesh])}
		switch {
		case pc.self.Worker() && h.Tags[mesh.TagRaftID] == "": // only a Raft server knows which packages a worker may read
		case h.Name == preferredHost:
			first = append(first, src)
		case h.Tags[mesh.TagRaftID] != "":
			voters = append(voters, src)
		default:
			others = append(others, src)
		}
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return append(append(first, voters...), others[:min(len(others), maxPackageSources)]...)
}

// meshPackageSource is another host of the mesh as a source of packages.
type meshPackageSource struct {
	name   string
	client *wire.Client
}

func (s *meshPackageSource) String() string { return s.name }

func (s *meshPackageSource) Describe(ctx context.Context, d artifact.Digest) (artifact.PackageDescription, error) {
	var out artifact.PackageDescription
	err := s.client.Get(ctx, "/v1/local/artifacts/"+string(d), nil, &out)
	return out, mapNotFoundToAbsent(err)
}

func (s *meshPackageSource) Read(ctx context.Context, d artifact.Digest, off, n int64) (io.ReadCloser, error) {
	r, err := s.client.ReadArtifact(ctx, string(d), fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	return r, mapNotFoundToAbsent(err)
}

// mapNotFoundToAbsent maps "not found" to artifact.ErrAbsent.
func mapNotFoundToAbsent(err error) error {
	if err != nil && api.CodeOf(err) == api.CodeNotFound {
		return fmt.Errorf("%w: %w", artifact.ErrAbsent, err)
	}
	return err
}

// verifyBeforeUnpack verifies a downloaded package with the signature and public key that the leader sent in the
// assignments. The leader checked the signature when the app was declared; this second check covers the bytes on this host.
// It runs only before unpacking, so a failure never stops a running copy.
func (pc *packageCache) verifyBeforeUnpack(_ context.Context, d artifact.Digest) error {
	sig, err := pc.assignments.Current().SignatureToVerify(string(d))
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", artifact.ErrRefused, err)
	case sig == nil:
		return nil
	}
	return pc.verifySignature(d, *sig)
}

func (pc *packageCache) verifySignature(d artifact.Digest, recorded state.Signature) error {
	key, err := signature.ParseKey(recorded.Key)
	if err != nil {
		return fmt.Errorf("%w: the key that let in package %s: %w", artifact.ErrRefused, d.Short(), err)
	}
	sig, err := signature.Parse([]byte(recorded.Text))
	if err != nil {
		return fmt.Errorf("%w: the signature that let in package %s: %w", artifact.ErrRefused, d.Short(), err)
	}
	c := packages.NewVerifyingReader(pc.artifacts, d)
	err = sig.Check(key, string(d), c.Open)
	switch {
	case err == nil, errors.Is(err, signature.ErrBad) && !c.MatchesDigest():
		return nil // a damaged file is detected on unpacking, and fetched again
	case errors.Is(err, signature.ErrBad), errors.Is(err, signature.ErrOtherKey):
		return fmt.Errorf("%w: package %s is not what key %s signed", artifact.ErrRefused, d.Short(), key.ID())
	}
	return fmt.Errorf("check the signature of package %s: %w", d.Short(), err)
}
