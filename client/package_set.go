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
	"github.com/ganglion-mesh/ganglion/internal/front/load"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// packageSet holds the packages that a deployment needs. Those made from local files must be uploaded before the deployment
// is committed.
type packageSet struct {
	client       *Client
	local        []*artifact.Local // the packages made on this machine, without duplicates
	pathByDigest map[string]string // the paths of the local packages, by digest
	sources      map[string]string // local path to digest, for the content of apps' files and volumes
	remote       []string          // digests of packages that are expected to be in the mesh already
	urls         map[string]string // the URLs of packages on external servers, by digest

	policy  *api.Signing // the mesh's signing policy; nil until first read
	signers []string     // the signers that the mesh reported for the last submitted signature
	origin  *http.Client // fetches signatures from package URLs; nil: newHTTPSOnlyClient
}

// packLocalPackages packs the local artifacts and sources of the intents, and replaces their paths by digests. Relative
// paths are resolved against path. It uploads nothing.
func (c *Client) packLocalPackages(ctx context.Context, in *intent.Intents, path string) (_ *packageSet, err error) {
	b := &packageSet{client: c, pathByDigest: map[string]string{}, sources: map[string]string{}, urls: map[string]string{}}
	defer func() {
		if err != nil {
			b.close()
		}
	}()
	defer c.showProgress("")

	type source struct {
		file  string
		whole bool
	}
	made := map[source]*artifact.Local{}
	for i := range in.Apps {
		b.remote = append(b.remote, slices.DeleteFunc(in.Apps[i].Sources(), intent.LocalSource)...)
		in.Apps[i], err = in.Apps[i].WithSources(func(source string, directory bool) (string, error) {
			return b.packSource(ctx, program.OnDisk(resolveRelativePath(path, source)), directory)
		})
		if err != nil {
			return nil, api.Invalidf("app.%s.%w", in.Apps[i].Name, err)
		}

		run := &in.Apps[i].Run
		switch {
		case strings.HasPrefix(run.Artifact, "sha256:"):
			b.remote = append(b.remote, run.Artifact)
		case strings.HasPrefix(run.Artifact, "https://"):
			b.urls[run.Digest] = run.Artifact
		case run.LocalArtifact():
			file := program.OnDisk(resolveRelativePath(path, run.Artifact))
			src := source{file, mentionsPackageFileName(in.Apps[i], filepath.Base(file))}
			if made[src] == nil {
				c.showProgress("packing " + file)
				l, err := artifact.PrepareFor(ctx, file, src.whole)
				if err != nil {
					return nil, api.Invalidf("app.%s.run.artifact: %w", in.Apps[i].Name, err)
				}
				b.local = append(b.local, l)
				made[src], b.pathByDigest[string(l.Digest)] = l, file
			}
			if err := checkPackageContents(in.Apps[i], made[src]); err != nil {
				return nil, api.Invalidf("app.%s.%w", in.Apps[i].Name, err)
			}
			run.Artifact = string(made[src].Digest)
		}
	}
	return b, nil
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
		ps.client.notifyf(NoticePushed, "%s: %s, %s, on %s", l.Name, l.Digest, artifact.Bytes(l.Size), strings.Join(spread.Hosts, ", "))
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
func (ps *packageSet) pushPackage(ctx context.Context, l *artifact.Local) (spread api.ArtifactSpread, err error) {
	err = ps.client.retryOnFailover(ctx, func() (err error) {
		spread, err = ps.pushPackageOnce(ctx, l)
		return err
	})
	return spread, err
}

// pushPackageOnce uploads a package unless the agent has it, and waits until enough hosts have it. It is safe to repeat at any
// point.
func (ps *packageSet) pushPackageOnce(ctx context.Context, l *artifact.Local) (api.ArtifactSpread, error) {
	agent, err := ps.client.API()
	if err != nil {
		return api.ArtifactSpread{}, err
	}
	has, err := agent.HasArtifact(ctx, string(l.Digest))
	if err != nil {
		return api.ArtifactSpread{}, fmt.Errorf("push %s: %w", l.Name, err)
	}

	if !has {
		r, err := l.Reader()
		if err != nil {
			return api.ArtifactSpread{}, fmt.Errorf("push %s: %w", l.Name, err)
		}
		err = agent.PutArtifact(ctx, string(l.Digest), l.Name, &readMeter{r: r, show: func(n int64) {
			ps.client.showProgress(fmt.Sprintf("pushing %s: %s of %s", l.Name, artifact.Bytes(n), artifact.Bytes(l.Size)))
		}}, l.Size)
		ps.client.showProgress("")
		if err != nil {
			return api.ArtifactSpread{}, fmt.Errorf("push %s: %w; nothing was changed, try again", l.Name, err)
		}
	}
	return ps.client.awaitReplication(ctx, string(l.Digest))
}

// readMeter is a reader that reports its progress every 4 MiB, and each second on a slow link.
type readMeter struct {
	r     io.Reader
	n     int64
	shown int64
	at    time.Time // time of the last progress report
	show  func(int64)

	failed atomic.Pointer[error] // the read error of r; atomic because the transport reads on its own goroutine
}

func (m *readMeter) Read(p []byte) (int, error) {
	if m.at.IsZero() {
		m.at = time.Now()
	}
	n, err := m.r.Read(p)
	if err != nil && err != io.EOF { //nolint:errorlint // as io.Reader defines it
		m.failed.Store(&err)
	}
	if m.n += int64(n); m.n-m.shown >= 4<<20 || n > 0 && time.Since(m.at) >= time.Second {
		m.shown, m.at = m.n, time.Now()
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
