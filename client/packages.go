package client

import (
	"context"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// Packages lists the packages of the mesh, with their hosts and apps.
func (c *Client) Packages(ctx context.Context) ([]api.Artifact, error) {
	return get[[]api.Artifact](ctx, c, "/v1/artifacts", nil)
}

// PushPackage uploads an archive unchanged, or packs and uploads a directory or another file. It submits the signature
// files next to path, and also the given signatures, which must be valid.
func (c *Client) PushPackage(ctx context.Context, path string, signatures ...string) (api.Artifact, error) {
	l, err := artifact.PackPath(ctx, path)
	if err != nil {
		return api.Artifact{}, api.Invalidf("push: %w", err)
	}
	defer l.Close() //nolint:errcheck // a temporary file at most
	b := &packageSet{client: c}
	out, err := b.pushPackage(ctx, l)
	if err == nil {
		err = b.submitAdjacentSignatures(ctx, out.Digest, path)
	}
	for _, text := range signatures {
		if err == nil {
			err = b.submitSignature(ctx, out.Digest, text, "")
		}
	}
	if err != nil {
		return api.Artifact{}, err
	}
	return api.Artifact{Digest: out.Digest, Name: l.Name, Size: l.Size, Hosts: out.Hosts, Apps: []string{}, SignedBy: append([]string{}, b.signers...)}, nil
}

// RemovePackage deletes a package from all hosts. No app may be using it.
func (c *Client) RemovePackage(ctx context.Context, digest string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/artifacts/"+url.PathEscape(digest)))
}

// PrunePackages has every host remove unused packages, those of earlier versions, and unpacked files that no copy runs
// from. The result has an entry for each host, including hosts that failed.
func (c *Client) PrunePackages(ctx context.Context, req api.ArtifactPrune) ([]api.ArtifactPruned, error) {
	return post[[]api.ArtifactPruned](ctx, c, "/v1/artifacts/prune", nil, req)
}

// SignPackage submits a signature that minisign or ssh-keygen has made of a package or its digest.
func (c *Client) SignPackage(ctx context.Context, digest, signature string) (api.SignatureResponse, error) {
	return c.submitSignature(ctx, url.PathEscape(digest), signature, "")
}

// Signing returns the trusted signing keys, and whether packages must be signed.
func (c *Client) Signing(ctx context.Context) (api.Signing, error) {
	return get[api.Signing](ctx, c, "/v1/signing", nil)
}

// SetSigning sets whether packages must be signed.
func (c *Client) SetSigning(ctx context.Context, req api.SigningRequest) error {
	return errorOnly(postOnce[ignoredBody](ctx, c, "/v1/signing", req))
}

// Trust adds a signing key.
func (c *Client) Trust(ctx context.Context, req api.TrustRequest) (api.SigningKey, error) {
	return postOnce[api.SigningKey](ctx, c, "/v1/signing/keys", req)
}

// Distrust removes a signing key. Packages that were accepted with that key keep running.
func (c *Client) Distrust(ctx context.Context, name string) (api.DistrustResponse, error) {
	return sendDelete[api.DistrustResponse](ctx, c, "/v1/signing/keys/"+url.PathEscape(name))
}
