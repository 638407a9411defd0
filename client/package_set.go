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

// packageSet holds the packages that intents name. Local packages must be pushed before the
// intents are committed.
type packageSet struct {
	client  *Client
	local   []*artifact.Local // each once
	from    map[string]string // the paths of local, by digest
	sources map[string]string // the digests of the sources among local, by path
	remote  []string          // digests that were named as such
	urls    map[string]string // addresses at servers outside of the mesh, by digest

	policy *api.Signing // the mesh's signing policy; nil until first read
	signed []string     // signers, as of the last signature submitted
	origin *http.Client // fetches signatures from package URLs; nil: httpsOnly
}

// pack makes packages of the local artifacts and sources in in, which are relative to path,
// and names them by their digests. It sends nothing.
func (c *Client) pack(ctx context.Context, in *intent.Intents, path string) (_ *packageSet, err error) {
	b := &packageSet{client: c, from: map[string]string{}, sources: map[string]string{}, urls: map[string]string{}}
	defer func() {
		if err != nil {
			b.close()
		}
	}()
	defer c.progress("")
	type source struct {
		file  string
		whole bool
	}
	made := map[source]*artifact.Local{}
	for i := range in.Apps {
		b.remote = append(b.remote, slices.DeleteFunc(in.Apps[i].Sources(), intent.LocalSource)...)
		in.Apps[i], err = in.Apps[i].WithSources(func(source string, directory bool) (string, error) {
			return b.packSource(ctx, program.OnDisk(resolveFrom(path, source)), directory)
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
			file := program.OnDisk(resolveFrom(path, run.Artifact))
			src := source{file, namesZip(in.Apps[i], filepath.Base(file))}
			if made[src] == nil {
				c.progress("packing " + file)
				l, err := artifact.PrepareFor(ctx, file, src.whole)
				if err != nil {
					return nil, api.Invalidf("app.%s.run.artifact: %w", in.Apps[i].Name, err)
				}
				b.local = append(b.local, l)
				made[src], b.from[string(l.Digest)] = l, file
			}
			if err := checkContents(in.Apps[i], made[src]); err != nil {
				return nil, api.Invalidf("app.%s.%w", in.Apps[i].Name, err)
			}
			run.Artifact = string(made[src].Digest)
		}
	}
	return b, nil
}

// resolveFrom resolves an artifact path against the applied file or directory. For
// standard input the base is the working directory.
func resolveFrom(path, name string) string {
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

func (b *packageSet) close() {
	for _, l := range b.local {
		l.Close() //nolint:errcheck // a temporary file at most
	}
}

// push uploads the packages that the agent lacks, and waits until enough hosts have them.
func (b *packageSet) push(ctx context.Context) error {
	for _, l := range b.local {
		spread, err := b.send(ctx, l)
		if err != nil {
			return err
		}
		b.client.notifyf(NoticePushed, "%s: %s, %s, on %s", l.Name, l.Digest, artifact.Bytes(l.Size), strings.Join(spread.Hosts, ", "))
		if err := b.submitBeside(ctx, string(l.Digest), b.from[string(l.Digest)]); err != nil {
			return err
		}
	}
	for _, digest := range slices.Sorted(maps.Keys(b.urls)) {
		if err := b.submitFromOrigin(ctx, b.urls[digest], digest); err != nil {
			return err
		}
	}
	for _, digest := range b.remote {
		if _, err := b.client.spread(ctx, digest); err != nil {
			return err
		}
	}
	return nil
}

// send pushes one package, and goes on at the next host if its own is lost.
func (b *packageSet) send(ctx context.Context, l *artifact.Local) (spread api.ArtifactSpread, err error) {
	err = b.client.atAnyHost(ctx, func() (err error) {
		spread, err = b.sendOnce(ctx, l)
		return err
	})
	return spread, err
}

// sendOnce is safe to repeat at any point.
func (b *packageSet) sendOnce(ctx context.Context, l *artifact.Local) (api.ArtifactSpread, error) {
	agent, err := b.client.API()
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
		err = agent.PutArtifact(ctx, string(l.Digest), l.Name, &meter{r: r, show: func(n int64) {
			b.client.progress(fmt.Sprintf("pushing %s: %s of %s", l.Name, artifact.Bytes(n), artifact.Bytes(l.Size)))
		}}, l.Size)
		b.client.progress("")
		if err != nil {
			return api.ArtifactSpread{}, fmt.Errorf("push %s: %w; nothing was changed, try again", l.Name, err)
		}
	}
	return b.client.spread(ctx, string(l.Digest))
}

// meter is a reader that reports its progress every 4 MiB, and each second on a slow link.
type meter struct {
	r     io.Reader
	n     int64
	shown int64
	at    time.Time // of the last report
	show  func(int64)

	failed atomic.Pointer[error] // of r; the transport reads on a goroutine of its own
}

func (m *meter) Read(p []byte) (int, error) {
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

// spread waits until enough hosts have a package.
func (c *Client) spread(ctx context.Context, digest string) (api.ArtifactSpread, error) {
	defer c.progress("")
	c.progress("waiting until enough hosts have " + digest)
	return c.spreadQuietly(ctx, digest)
}

func (c *Client) spreadQuietly(ctx context.Context, digest string) (api.ArtifactSpread, error) {
	return post[api.ArtifactSpread](ctx, c, "/v1/artifacts/"+digest+"/spread", nil, struct{}{})
}
