package control

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/appfiles"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// How many packages a host receives, and serves, at once.
const (
	maxUploads = 4
	maxReads   = 64
)

// slotTimeout is how long an upload or download waits for a free slot.
const slotTimeout = 10 * time.Second

// acquireSlot waits for a free slot in slots, and returns the function that releases it.
func acquireSlot(ctx context.Context, slots chan struct{}, d artifact.Digest) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, slotTimeout)
	defer cancel()
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, api.Errorf(api.CodeNoLeader, "package %s: too many packages are on their way at once; try again", d.Short())
	}
}

func parseDigest(text string) (artifact.Digest, error) {
	d, err := artifact.ParseDigest(text)
	if err != nil {
		return "", api.Errorf(api.CodeInvalid, "%v", err)
	}
	return d, nil
}

// Upload is a package on its way to this host.
type Upload struct {
	Digest, Name string
	Size         int64 // the expected bytes, if they are known
	Content      io.Reader
}

// putPackage receives a package. The package becomes visible only if it matches its digest.
func (ctl *Control) putPackage(ctx context.Context, tx *transaction, req Upload) (api.ArtifactSpread, error) {
	d, err := parseDigest(req.Digest)
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	release, err := acquireSlot(ctx, ctl.uploads, d)
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	defer release()

	options := artifact.PutOptions{Want: d, Name: req.Name, Size: req.Size}
	if tx.caller.Rights().Scoped() {
		options.By = tx.caller.Operator.ID
	}
	ctl.cfg.Packages.MarkRecentlyPushed(d)
	if _, err = ctl.cfg.Artifacts.Put(ctx, req.Content, options); err != nil {
		ctl.log.Debug("take package", "error", err)
	}
	return api.ArtifactSpread{Digest: string(d), Hosts: []string{ctl.self.Name}}, artifactError(err)
}

// Download is a request for a package that this host has.
type Download struct {
	Digest string
	Send   func(*os.File) // the file is closed when Send returns
}

func (d Download) target() string { return d.Digest }

// getPackage sends a package.
func (ctl *Control) getPackage(ctx context.Context, tx *transaction, req Download) (None, error) {
	d, err := parseDigest(req.Digest)
	if err != nil {
		return None{}, err
	}
	if err := ctl.checkMayReadPackage(ctx, tx.caller, d); err != nil {
		return None{}, err
	}
	release, err := acquireSlot(ctx, ctl.reads, d)
	if err != nil {
		return None{}, err
	}
	defer release()

	f, err := ctl.cfg.Artifacts.Open(d)
	if err != nil {
		return None{}, artifactError(err)
	}
	defer f.Close()
	if tx.caller.Rights().Highest() != topology.CanWrite && isSourceWithEnvFile(ctx, f) {
		return None{}, envFileDenied(d)
	}
	req.Send(f)
	return None{}, nil
}

// isSourceWithEnvFile reports whether a package supplies an app's files or volume and contains an env file. Such a package
// is typically the directory of a Compose project, whose env file holds the passwords that its apps get as secrets.
func isSourceWithEnvFile(ctx context.Context, f *os.File) bool {
	// An error means that the package is not a tar archive or is too large to list. Neither happens to an uploaded Compose
	// directory, so it can be ignored.
	files, _ := artifact.FileHashesByPath(ctx, f)
	_, source := files[appfiles.ListName]
	return source && slices.ContainsFunc(slices.Collect(maps.Keys(files)), appfiles.IsEnvFile)
}

func envFileDenied(d artifact.Digest) error {
	return api.Errorf(api.CodeDenied, "read package %s: its env files may hold passwords; ask for a token that can write", d.Short())
}

// maxTexts is how many files one request may read from a package.
const maxTexts = 100

// PackageFilesQuery asks for the files in a package.
type PackageFilesQuery struct {
	Digest string
	Texts  []string // the files whose content is wanted; nil asks for the hashes of all files
	Local  bool     // ask no other host
}

// getPackageFiles lists the files in a package, or returns the content of some. If this host lacks the package, it asks a host
// that has it.
func (ctl *Control) getPackageFiles(ctx context.Context, tx *transaction, q PackageFilesQuery) (map[string]string, error) {
	d, err := parseDigest(q.Digest)
	if err != nil {
		return nil, err
	}
	texts := q.Texts
	if len(texts) > maxTexts {
		return nil, api.Errorf(api.CodeInvalid, "read files of package %s: %d names; at most %d are allowed", d.Short(), len(texts), maxTexts)
	}
	if tx.caller.Rights().Highest() != topology.CanWrite && slices.ContainsFunc(texts, appfiles.IsEnvFile) {
		return nil, envFileDenied(d)
	}
	if err := ctl.checkMayReadPackage(ctx, tx.caller, d); err != nil {
		return nil, err
	}

	if !ctl.cfg.Artifacts.Has(d) && !q.Local {
		for host, list := range ctl.packagesByHost(ctx) {
			m, _ := gossip.Find(ctl.pool.Members(), host)
			if !mesh.IsWorker(m) && slices.ContainsFunc(list, func(l api.LocalArtifact) bool { return l.Digest == string(d) && l.Size > 0 }) {
				var files map[string]string
				err := ctl.connections.Client(m.Tags[mesh.TagMesh]).Get(ctx, "/v1/artifacts/"+string(d)+"/files", url.Values{"local": {"true"}, "text": texts}, &files)
				return files, err
			}
		}
	}

	release, err := acquireSlot(ctx, ctl.uploads, d)
	if err != nil {
		return nil, err
	}
	defer release()
	f, err := ctl.cfg.Artifacts.Open(d)
	if err != nil {
		return nil, artifactError(err)
	}
	defer f.Close()
	if texts != nil {
		files, err := artifact.ReadTextFiles(ctx, f, texts)
		return files, artifactError(err)
	}
	files, err := artifact.FileHashesByPath(ctx, f)
	return files, artifactError(err)
}

// describeLocalPackage describes a local package to a host that fetches it.
func (ctl *Control) describeLocalPackage(_ context.Context, _ *transaction, digest string) (artifact.PackageDescription, error) {
	d, err := parseDigest(digest)
	if err != nil {
		return artifact.PackageDescription{}, err
	}
	c, err := ctl.cfg.Artifacts.Chunks(d)
	if err != nil {
		return artifact.PackageDescription{}, artifactError(err)
	}
	return artifact.PackageDescription{Chunks: c, Name: ctl.cfg.Artifacts.Name(d)}, nil
}

// listLocalPackages lists the packages on this host.
func (ctl *Control) listLocalPackages(context.Context, *transaction, None) ([]api.LocalArtifact, error) {
	out := []api.LocalArtifact{}
	for _, i := range ctl.cfg.Artifacts.List() {
		out = append(out, api.LocalArtifact{
			Digest: string(i.Digest), Name: i.Name, Size: i.Size, Unpacked: i.Unpacked, Pinned: ctl.cfg.Packages.Pinned(i.Digest),
			PushedBy: ctl.cfg.Artifacts.PushedBy(i.Digest),
		})
	}
	return out, nil
}

// fetchWait is how long one request waits for a fetch. The caller repeats it until the package
// has arrived.
const fetchWait = 2 * time.Second

// FetchQuery asks this host to fetch a package.
type FetchQuery struct {
	Digest string
	From   string // a host that has it, if one is known
}

// fetchPackage starts fetching a package to this host, and returns the progress.
func (ctl *Control) fetchPackage(ctx context.Context, _ *transaction, q FetchQuery) (peerapi.ArtifactFetch, error) {
	d, err := parseDigest(q.Digest)
	if err != nil {
		return peerapi.ArtifactFetch{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	st := awaitPackage(ctx, ctl.cfg.Packages, d, q.From, false)
	return peerapi.ArtifactFetch{Have: st.Ready, Failed: st.Failed, Stuck: st.Stuck, Why: st.Why}, nil
}

// awaitPackage fetches a package, and waits until it has arrived, the fetch has failed for good, or ctx ends. With failFast,
// the first failed attempt ends the wait.
func awaitPackage(ctx context.Context, manager *packages.Manager, d artifact.Digest, sourceHost string, failFast bool) packages.State {
	for {
		changed := manager.Changed()
		if st := manager.Fetch(d, sourceHost); st.Ready || st.Failed || failFast && st.Stuck || ctx.Err() != nil {
			return st
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// deleteLocalPackage removes a package from this host, unless it is needed.
func (ctl *Control) deleteLocalPackage(_ context.Context, _ *transaction, digest string) (None, error) {
	d, err := parseDigest(digest)
	if err != nil {
		return None{}, err
	}
	if ctl.cfg.Packages.Pinned(d) {
		return None{}, api.Errorf(api.CodeRejected, "remove package %s from host %s: an app needs it", d.Short(), ctl.self.Name)
	}
	return None{}, artifactError(ctl.cfg.Packages.Remove(d))
}

// artifactError converts an error about packages to an API error.
func artifactError(err error) error {
	var space *artifact.SpaceError
	switch {
	case err == nil:
		return nil
	case errors.Is(err, artifact.ErrAbsent):
		return api.Errorf(api.CodeNotFound, "%v", err)
	case errors.Is(err, artifact.ErrRefused), errors.Is(err, artifact.ErrCorrupt):
		return api.Errorf(api.CodeInvalid, "%v", err)
	case errors.As(err, &space), errors.As(err, new(*artifact.InUseError)):
		return api.Errorf(api.CodeRejected, "%v", err)
	}
	return err
}
