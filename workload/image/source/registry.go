package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// ErrUnreachable is returned if a registry gives no answer about an image.
var ErrUnreachable = errors.New("the registry cannot be reached")

// resolveTimeout bounds the reading of an image's manifests and configurations.
const resolveTimeout = time.Minute

// Name returns the usual spelling of an image's name: with its tag, and without the default registry.
func Name(s string) (string, error) {
	ref, err := name.ParseReference(s)
	if err != nil {
		return "", fmt.Errorf("%.80q is not the name of an image, such as postgres:17", s)
	}
	for _, prefix := range []string{"/library/", "/"} {
		short := strings.TrimPrefix(ref.Name(), name.DefaultRegistry+prefix)
		if same, err := name.ParseReference(short); err == nil && short != ref.Name() && same.Name() == ref.Name() {
			return short, nil
		}
	}
	return ref.Name(), nil
}

// registry is a repository of a registry.
type registry struct {
	puller *remote.Puller
	repo   name.Repository
}

// Registry resolves a name for some architectures. It logs in as docker does, by
// ~/.docker/config.json and its credential helpers, or by podman's auth.json.
func Registry(ctx context.Context, image string, archs []string) (*Source, error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return nil, fmt.Errorf("%.80q is not the name of an image, such as postgres:17", image)
	}
	login, err := authn.Resolve(ctx, authn.DefaultKeychain, ref.Context())
	if err != nil {
		return nil, fmt.Errorf("read the login for %s: %w; repair the file or its credential helper, or set DOCKER_CONFIG to another directory", ref.Context().RegistryStr(), err)
	}
	puller, err := remote.NewPuller(remote.WithAuth(login), remote.WithUserAgent("ganglion"))
	if err != nil {
		return nil, err
	}
	r, c := registry{puller, ref.Context()}, newCollector(archs)
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	top, err := puller.Get(ctx, ref)
	if err != nil {
		return nil, r.explain(err)
	}
	if err := c.walk(ctx, r, top.Manifest); err != nil {
		return nil, err
	}
	return c.finish()
}

func (r registry) manifest(ctx context.Context, digest string) ([]byte, error) {
	d, err := r.puller.Get(ctx, r.repo.Digest(digest))
	if err != nil {
		return nil, r.explain(err)
	}
	return d.Manifest, nil
}

func (r registry) blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	l, err := r.puller.Layer(ctx, r.repo.Digest(digest))
	if err != nil {
		return nil, r.explain(err)
	}
	content, err := l.Compressed()
	if err != nil {
		return nil, r.explain(err)
	}
	return content, nil
}

// explain returns the error of a request with its remedy.
func (r registry) explain(err error) error {
	host := r.repo.RegistryStr()
	answer, answered := errors.AsType[*transport.Error](err)
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case !answered || answer.StatusCode >= http.StatusInternalServerError || answer.StatusCode == http.StatusTooManyRequests:
		return fmt.Errorf("%w: %.300q; without one, use docker save NAME | ganglion image push NAME", ErrUnreachable, err.Error())
	case answer.StatusCode == http.StatusUnauthorized, answer.StatusCode == http.StatusForbidden:
		return fmt.Errorf("registry %s refuses access, or has no such repository; check the name, and run docker login %[1]s as the user who runs ganglion", host)
	case answer.StatusCode == http.StatusNotFound:
		return fmt.Errorf("registry %s has no such image; check the name and the tag", host)
	}
	return fmt.Errorf("registry %s: %.300q", host, err.Error())
}
