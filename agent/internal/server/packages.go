package server

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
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
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// bodyStallTimeout is how long an upload may send no data.
	bodyStallTimeout = time.Minute
	// minDownloadRate is the rate, in bytes a second, below which a download is aborted.
	minDownloadRate = 64 << 10
	// slotTimeout is how long an upload or download waits for a free slot.
	slotTimeout = 10 * time.Second
)

// How many packages a host receives, and serves, at once.
const (
	maxUploads = 4
	maxReads   = 64
)

// packagesAPI receives, serves, replicates and removes packages, the artifacts that apps run from.
type packagesAPI struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	raft        *mesh.LocalRaftServer
	leader      Leader
	artifacts   *artifact.Store
	packages    *packages.Manager
	uploads     chan struct{} // a slot for each running upload or check of a signature
	log         *slog.Logger

	reads chan struct{} // a slot for each package that is being served

}

// acquireSlot waits for a free slot in slots, and returns the function that releases it.
func acquireSlot(r *http.Request, slots chan struct{}) (release func(), err error) {
	ctx, cancel := context.WithTimeout(r.Context(), slotTimeout)
	defer cancel()
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, api.Errorf(api.CodeNoLeader, "%s: too many packages are on their way at once; try again", r.URL.Path)
	}
}

// putArtifact receives a package as a bounded stream. The package becomes visible only if it
// matches its digest.
func (pa *packagesAPI) putArtifact(w http.ResponseWriter, r *http.Request) {
	d, err := pa.receivePackage(w, r)
	if err != nil {
		err = artifactError(err)
		pa.log.Debug("take package", "error", err)
		wire.WriteError(w, err)
		return
	}
	wire.WriteJSON(w, http.StatusOK, api.ArtifactSpread{Digest: string(d), Hosts: []string{pa.self.Name}})
}

func (pa *packagesAPI) receivePackage(w http.ResponseWriter, r *http.Request) (artifact.Digest, error) {
	d, err := digestInPath(r)
	if err != nil {
		return "", err
	}
	release, err := acquireSlot(r, pa.uploads)
	if err != nil {
		return "", err
	}
	defer release()
	pa.packages.MarkRecentlyPushed(d)
	opt := artifact.PutOptions{Want: d, Name: r.URL.Query().Get("name"), Size: r.ContentLength}
	return pa.artifacts.Put(r.Context(), &stallTimeoutReader{http.NewResponseController(w), r.Body}, opt)
}

// stallTimeoutReader reads a request body, and fails if no data arrives for bodyStallTimeout.
type stallTimeoutReader struct {
	rc *http.ResponseController
	r  io.Reader
}

func (r *stallTimeoutReader) Read(p []byte) (int, error) {
	r.rc.SetReadDeadline(time.Now().Add(bodyStallTimeout)) //nolint:errcheck // the deadline is best effort
	return r.r.Read(p)
}

func digestInPath(r *http.Request) (artifact.Digest, error) {
	d, err := artifact.ParseDigest(r.PathValue("digest"))
	if err != nil {
		return "", api.Errorf(api.CodeInvalid, "%v", err)
	}
	return d, nil
}

// getArtifact serves a package that this host has, or a range of it.
func (pa *packagesAPI) getArtifact(w http.ResponseWriter, r *http.Request) {
	d, err := digestInPath(r)
	var release func()
	if err == nil {
		release, err = acquireSlot(r, pa.reads)
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	defer release()

	f, err := pa.artifacts.Open(d)
	if err != nil {
		wire.WriteError(w, artifactError(err))
		return
	}
	defer f.Close()
	if isReadOnlyCaller(r) && isSourceWithEnvFile(r.Context(), f) {
		wire.WriteError(w, envFileDenied(d))
		return
	}

	if info, err := f.Stat(); err == nil {
		most := time.Minute + time.Duration(info.Size()/minDownloadRate)*time.Second
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(most)) //nolint:errcheck // the deadline is best effort
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Etag", `"`+string(d)+`"`)
	http.ServeContent(frameWriter{w}, r, "", time.Time{}, f)
}

func isReadOnlyCaller(r *http.Request) bool { return !rightsOf(r).Allows(topology.CanWrite) }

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

// frameWriter makes io.Copy use a buffer the size of one HTTP/2 frame, mesh.BulkFrame. The default buffer would fill only
// half of each frame.
type frameWriter struct{ http.ResponseWriter }

func (w frameWriter) ReadFrom(r io.Reader) (int64, error) {
	return io.CopyBuffer(w.ResponseWriter, r, make([]byte, mesh.BulkFrame))
}

// maxTexts is how many files one request may read from a package.
const maxTexts = 100

// getFiles lists the files in a package, or returns the content of those that ?text= names. If this host lacks the
// package, it asks a host that has it, unless ?local=true.
func (pa *packagesAPI) getFiles(r *http.Request, _ []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	texts := r.URL.Query()["text"]
	if len(texts) > maxTexts {
		return nil, api.Errorf(api.CodeInvalid, "read files of package %s: %d names; at most %d are allowed", d.Short(), len(texts), maxTexts)
	}
	if isReadOnlyCaller(r) && slices.ContainsFunc(texts, appfiles.IsEnvFile) {
		return nil, envFileDenied(d)
	}

	if !pa.artifacts.Has(d) && r.URL.Query().Get("local") != "true" {
		for host, list := range pa.packagesByHost(r.Context()) {
			m, _ := gossip.Find(pa.pool.Members(), host)
			if !mesh.IsWorker(m) && slices.ContainsFunc(list, func(l api.LocalArtifact) bool { return l.Digest == string(d) && l.Size > 0 }) {
				var files map[string]string
				err := pa.connections.Client(m.Tags[mesh.TagMesh]).Get(r.Context(), r.URL.Path, url.Values{"local": {"true"}, "text": texts}, &files)
				return files, err
			}
		}
	}

	release, err := acquireSlot(r, pa.uploads)
	if err != nil {
		return nil, err
	}
	defer release()
	f, err := pa.artifacts.Open(d)
	if err != nil {
		return nil, artifactError(err)
	}
	defer f.Close()
	if texts != nil {
		files, err := artifact.ReadTextFiles(r.Context(), f, texts)
		return files, artifactError(err)
	}
	files, err := artifact.FileHashesByPath(r.Context(), f)
	return files, artifactError(err)
}

// getLocalArtifact describes a local package to a host that fetches it.
func (pa *packagesAPI) getLocalArtifact(r *http.Request, _ []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	c, err := pa.artifacts.Chunks(d)
	if err != nil {
		return nil, artifactError(err)
	}
	return artifact.PackageDescription{Chunks: c, Name: pa.artifacts.Name(d)}, nil
}

// getLocalArtifacts lists the packages on this host.
func (pa *packagesAPI) getLocalArtifacts(*http.Request, []byte) (any, error) {
	out := []api.LocalArtifact{}
	for _, i := range pa.artifacts.List() {
		out = append(out, api.LocalArtifact{
			Digest: string(i.Digest), Name: i.Name, Size: i.Size, Unpacked: i.Unpacked, Pinned: pa.packages.Pinned(i.Digest),
		})
	}
	return out, nil
}

// fetchWait is how long one request waits for a fetch. The caller repeats it until the package
// has arrived.
const fetchWait = 2 * time.Second

// postFetch starts fetching a package to this host, and returns the progress.
func (pa *packagesAPI) postFetch(r *http.Request, _ []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), fetchWait)
	defer cancel()
	st := awaitPackage(ctx, pa.packages, d, r.URL.Query().Get("from"), false)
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

// deleteLocalArtifact removes a package from this host, unless it is needed.
func (pa *packagesAPI) deleteLocalArtifact(r *http.Request, _ []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	if pa.packages.Pinned(d) {
		return nil, api.Errorf(api.CodeRejected, "remove package %s from host %s: an app needs it", d.Short(), pa.self.Name)
	}
	return nil, artifactError(pa.packages.Remove(d))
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
