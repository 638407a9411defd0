package client

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// packageSet holds the packages that a deployment needs. Those made from local files must be uploaded before the deployment
// is committed.
type packageSet struct {
	client       *Client
	local        []*artifact.LocalPackage // the packages made on this machine, without duplicates
	pathByDigest map[string]string        // the paths of the local packages, by digest
	sources      map[string]string        // local path to digest, for the content of apps' files and volumes
	remote       []string                 // digests of packages that are expected to be in the mesh already
	urls         map[string]string        // the URLs of packages on external servers, by digest

	policy  *api.Signing // the mesh's signing policy; nil until first read
	signers []string     // the signers that the mesh reported for the last submitted signature
	origin  *http.Client // fetches signatures from package URLs; nil: newHTTPSOnlyClient
}

// packLocalPackages packs the local artifacts and sources of the intents, and replaces their paths by digests. Relative
// paths are resolved against path. It uploads nothing.
func (c *Client) packLocalPackages(ctx context.Context, intents *intent.Intents, path string) (_ *packageSet, err error) {
	packages := &packageSet{client: c, pathByDigest: map[string]string{}, sources: map[string]string{}, urls: map[string]string{}}
	defer func() {
		if err != nil {
			packages.close()
		}
	}()
	defer c.showProgress("")

	type source struct {
		file  string
		whole bool
	}
	made := map[source]*artifact.LocalPackage{}
	for i := range intents.Apps {
		packages.remote = append(packages.remote, slices.DeleteFunc(intents.Apps[i].Sources(), syntax.LocalSource)...)
		intents.Apps[i], err = intents.Apps[i].WithSources(func(source string, directory bool) (string, error) {
			return packages.packSource(ctx, program.ResolveUnicodePath(resolveRelativePath(path, source)), directory)
		})
		if err != nil {
			return nil, api.Invalidf("app.%s.%w", intents.Apps[i].Name, err)
		}

		run := &intents.Apps[i].Run
		switch {
		case strings.HasPrefix(run.Artifact, "sha256:"):
			packages.remote = append(packages.remote, run.Artifact)
		case strings.HasPrefix(run.Artifact, "https://"):
			packages.urls[run.Digest] = run.Artifact
		case run.LocalArtifact():
			file := program.ResolveUnicodePath(resolveRelativePath(path, run.Artifact))
			src := source{file, mentionsPackageFileName(intents.Apps[i], filepath.Base(file))}
			if made[src] == nil {
				c.showProgress("packing " + file)
				l, err := artifact.PackPathWithZipOption(ctx, file, src.whole)
				if err != nil {
					return nil, api.Invalidf("app.%s.run.artifact: %w", intents.Apps[i].Name, err)
				}
				packages.local = append(packages.local, l)
				made[src], packages.pathByDigest[string(l.Digest)] = l, file
			}
			if err := checkPackageContents(intents.Apps[i], made[src]); err != nil {
				return nil, api.Invalidf("app.%s.%w", intents.Apps[i].Name, err)
			}
			run.Artifact = string(made[src].Digest)
		}
	}
	return packages, nil
}

// resolveRelativePath resolves an artifact path against the applied file or directory. For
// standard input the base is the working directory.
func resolveRelativePath(path, name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	base := path
	switch {
	case path == "-":
		base = "."
	case !load.IsDir(path):
		base = filepath.Dir(path)
	}
	return filepath.Join(base, name)
}

func (ps *packageSet) close() {
	for _, l := range ps.local {
		l.Close() //nolint:errcheck // a temporary file at most
	}
}

// push uploads the packages that the agent lacks, and waits until enough hosts have them.
func (ps *packageSet) push(ctx context.Context) error {
	for _, l := range ps.local {
		spread, err := ps.pushPackage(ctx, l)
		if err != nil {
			return err
		}
		ps.client.notifyf(NoticePushed, "%s: %s, %s, on %s", l.Name, l.Digest, bytesize.Binary(l.Size), strings.Join(spread.Hosts, ", "))
		if err := ps.submitAdjacentSignatures(ctx, string(l.Digest), ps.pathByDigest[string(l.Digest)]); err != nil {
			return err
		}
	}

	for _, digest := range slices.Sorted(maps.Keys(ps.urls)) {
		if err := ps.submitSignaturesFromURL(ctx, ps.urls[digest], digest); err != nil {
			return err
		}
	}
	for _, digest := range ps.remote {
		if _, err := ps.client.awaitReplication(ctx, digest); err != nil {
			return err
		}
	}
	return nil
}

// pushPackage pushes one package, and retries at another host if the connected host is lost.
func (ps *packageSet) pushPackage(ctx context.Context, pkg *artifact.LocalPackage) (replication api.ArtifactSpread, err error) {
	err = ps.client.retryOnFailover(ctx, func() (err error) {
		replication, err = ps.uploadAndReplicate(ctx, pkg)
		return err
	})
	return replication, err
}

// uploadAndReplicate uploads a package unless the agent has it, and waits until enough hosts have it. It is safe to repeat at any
// point.
func (ps *packageSet) uploadAndReplicate(ctx context.Context, pkg *artifact.LocalPackage) (api.ArtifactSpread, error) {
	agent, err := ps.client.apiClient()
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	has, err := agent.HasArtifact(ctx, string(pkg.Digest))
	if err != nil {
		return api.ArtifactSpread{}, fmt.Errorf("push %s: %w", pkg.Name, err)
	}

	if !has {
		r, err := pkg.Reader()
		if err != nil {
			return api.ArtifactSpread{}, fmt.Errorf("push %s: %w", pkg.Name, err)
		}
		err = agent.PutArtifact(ctx, string(pkg.Digest), pkg.Name, &readMeter{r: r, show: func(n int64) {
			ps.client.showProgress(fmt.Sprintf("pushing %s: %s of %s", pkg.Name, bytesize.Binary(n), bytesize.Binary(pkg.Size)))
		}}, pkg.Size)
		ps.client.showProgress("")
		if err != nil {
			return api.ArtifactSpread{}, fmt.Errorf("push %s: %w; nothing was changed, try again", pkg.Name, err)
		}
	}
	return ps.client.awaitReplication(ctx, string(pkg.Digest))
}

// readMeter is a reader that reports its progress every 4 MiB, and each second on a slow link.
type readMeter struct {
	r       io.Reader
	n       int64
	shown   int64
	shownAt time.Time // time of the last progress report
	show    func(int64)

	failed atomic.Pointer[error] // the read error of r; atomic because the transport reads on its own goroutine
}

func (m *readMeter) Read(p []byte) (int, error) {
	if m.shownAt.IsZero() {
		m.shownAt = time.Now()
	}
	n, err := m.r.Read(p)
	if err != nil && err != io.EOF { //nolint:errorlint // as io.Reader defines it
		m.failed.Store(&err)
	}
	if m.n += int64(n); m.n-m.shown >= 4<<20 || n > 0 && time.Since(m.shownAt) >= time.Second {
		m.shown, m.shownAt = m.n, time.Now()
		m.show(m.n)
	}
	return n, err
}

// awaitReplication waits until enough hosts have a package.
func (c *Client) awaitReplication(ctx context.Context, digest string) (api.ArtifactSpread, error) {
	defer c.showProgress("")
	c.showProgress("waiting until enough hosts have " + digest)
	return c.awaitReplicationQuietly(ctx, digest)
}

func (c *Client) awaitReplicationQuietly(ctx context.Context, digest string) (api.ArtifactSpread, error) {
	return post[api.ArtifactSpread](ctx, c, "/v1/artifacts/"+digest+"/spread", nil, struct{}{})
}
