package source

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// ErrUnreachable is returned if a registry is down or gives no answer. It never stands for a
// refusal, or for a fault of the client's set-up.
var ErrUnreachable = errors.New("the registry cannot be reached")

// resolveTimeout bounds the reading of an image's manifests and configurations.
const resolveTimeout = time.Minute

// NormalizeImageName returns the usual spelling of an image's name: with its tag, and without the default registry.
func NormalizeImageName(s string) (string, error) {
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

// registry is a client for one repository of a container registry.
type registry struct {
	repo   name.Repository
	puller *remote.Puller
	blobs  *http.Client // downloads blobs, because the puller cannot resume a download
}

// FromRegistry resolves an image name in its registry, for the given architectures. It uses the logins and CA certificates
// of docker and podman.
func FromRegistry(ctx context.Context, image string, archs []string) (*Source, error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return nil, fmt.Errorf("%.80q is not the name of an image, such as postgres:17", image)
	}
	link, err := newRegistryTransport(ref.Context().RegistryStr())
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	r, err := connect(ctx, ref.Context(), link)
	if err != nil {
		return nil, err
	}
	top, err := r.topManifest(ctx, ref)
	if err != nil {
		return nil, err
	}

	c := newCollector(archs)
	if err := c.walk(ctx, r, top); err != nil {
		return nil, err
	}
	if link.exposedLogin.Load() {
		c.src.Warning = fmt.Sprintf("the login for %s was sent over plain HTTP; if you mean that, set %s=http://%[1]s", link.host, privateRegistriesEnv)
	}
	return c.finish()
}

func connect(ctx context.Context, repo name.Repository, link *registryTransport) (r registry, err error) {
	r.repo = repo
	if link.plain {
		if r.repo.Registry, err = name.NewRegistry(link.host, name.Insecure); err != nil {
			return r, err
		}
	}

	auth, err := findLogin(ctx, repo)
	if err != nil {
		return r, fmt.Errorf("read the login for %s: %w; repair the file or its credential helper, or set DOCKER_CONFIG to another directory", link.host, err)
	}
	loggedIn, err := transport.NewWithContext(ctx, r.repo.Registry, auth, transport.NewUserAgent(link, "ganglion"), []string{repo.Scope(transport.PullScope)})
	if err != nil {
		return r, r.explainError(err)
	}
	r.blobs = &http.Client{Transport: loggedIn, CheckRedirect: link.checkRedirect}
	r.puller, err = remote.NewPuller(remote.WithTransport(loggedIn))
	return r, err
}

// topManifest returns the manifest or index that an image name refers to. It asks for the digest first, so that it can
// use the cache, because registries rate-limit only the downloads of manifests.
func (r registry) topManifest(ctx context.Context, ref name.Reference) ([]byte, error) {
	if head, err := r.puller.Head(ctx, ref); err == nil {
		return r.manifest(ctx, head.Digest.String())
	}
	d, err := r.puller.Get(ctx, ref) // not all registries answer HEAD
	if err != nil {
		return nil, r.explainError(err)
	}
	return d.Manifest, nil
}

// manifest returns a manifest from the user's cache directory, or else downloads it.
func (r registry) manifest(ctx context.Context, digest string) ([]byte, error) {
	dir, noCache := os.UserCacheDir()
	cached := filepath.Join(dir, "ganglion", "manifests", filepath.Base(digest))
	if b, err := readDocument(os.Open(cached)); err == nil && digestOf(b) == digest {
		return b, nil
	}
	d, err := r.puller.Get(ctx, r.repo.Digest(digest))
	if err != nil {
		return nil, r.explainError(err)
	}
	if noCache == nil && os.MkdirAll(filepath.Dir(cached), 0o700) == nil {
		_ = os.WriteFile(cached, d.Manifest, 0o600) // a missing or cut file is downloaded again
	}
	return d.Manifest, nil
}

// explainError converts the error of a registry request into a message with a remedy.
func (r registry) explainError(err error) error {
	host, status := r.repo.RegistryStr(), 0
	if answer, ok := errors.AsType[*transport.Error](err); ok {
		status = answer.StatusCode
	}
	certificate, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case untrusted:
		return fmt.Errorf("the certificate of registry %s is not trusted: %.300q; "+
			"put a private CA into /etc/docker/certs.d/%[1]s/ca.crt, or name it in SSL_CERT_FILE", host, certificate.Err.Error())
	case errors.Is(err, errPrivateAddress):
		return fmt.Errorf("registry %s: %w; if you trust the registry, set %s=%[1]s", host, errPrivateAddress, privateRegistriesEnv)
	case status == http.StatusTooManyRequests:
		return fmt.Errorf("registry %s limits requests (status 429); try later, run docker login %[1]s, or pin the image with run.digest", host)
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return fmt.Errorf("registry %s refuses access, or has no such repository; check the name, and run docker login %[1]s as the user who runs ganglion", host)
	case status == http.StatusNotFound:
		return fmt.Errorf("registry %s has no such image; check the name and the tag", host)
	case status >= http.StatusInternalServerError, status == 0 && isConnectionFailure(err):
		return fmt.Errorf("%w: %.300q; without one, use docker save NAME | ganglion image push NAME", ErrUnreachable, err.Error())
	case status == 0 && errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("registry %s speaks plain HTTP; to allow that, set %s=http://%[1]s", host, privateRegistriesEnv)
	}
	return fmt.Errorf("registry %s: %.300q", host, err.Error())
}

// isConnectionFailure reports whether a connection could not be made, broke, or timed out.
func isConnectionFailure(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "remote error" && op.Op != "local error" // these two are TLS alerts, not connection failures
	}
	late, ok := errors.AsType[net.Error](err)
	return ok && late.Timeout() || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
