package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// signatureSuffixes are the suffixes that signing tools append to the name of the signed file.
var signatureSuffixes = [...]string{".minisig", ".sig"}

const (
	// stuckTimeout is how long an agent may make no progress fetching a package whose signature or image it must check.
	stuckTimeout = 10 * time.Second
	// originTimeout is how long a server outside of the mesh may take to send a
	// signature.
	originTimeout = 15 * time.Second
)

// submitSignature sends a signature to the leader, and waits while the leader fetches the
// package to check it. from is the URL to use if no host has the package.
func (c *Client) submitSignature(ctx context.Context, digest, text, from string) (api.SignatureResponse, error) {
	defer c.showProgress("")
	key, lastProgress := rand.Text(), time.Now()
	for {
		out, err := postWithIdempotencyKey[api.SignatureResponse](ctx, c,
			"/v1/artifacts/"+digest+"/signatures", key, api.SignatureRequest{Signature: text, URL: from})
		switch {
		case err != nil || out.Waiting == "":
			return out, err
		case !out.Stuck:
			lastProgress = time.Now()
		case time.Since(lastProgress) > stuckTimeout:
			return out, fmt.Errorf("sign package %s: the leader needs it to check the signature: %s; push it, or sign the line that names it",
				artifact.Digest(digest).Short(), out.Waiting)
		}
		c.showProgress("the leader gets the package to check its signature: " + out.Waiting)
		if !sleep.For(ctx, retryPause) {
			return out, ctx.Err()
		}
	}
}

// submitSignature sends a package's signature to the leader, and records the signers from the answer in ps.signers.
func (ps *packageSet) submitSignature(ctx context.Context, digest, text, from string) error {
	out, err := ps.client.submitSignature(ctx, digest, text, from)
	if err == nil {
		ps.signers = out.SignedBy
	}
	return err
}

// submitAdjacentSignatures submits the signature files next to a pushed file. An invalid one is reported and skipped: the
// mesh decides whether a signature is required.
func (ps *packageSet) submitAdjacentSignatures(ctx context.Context, digest, path string) error {
	for _, ending := range signatureSuffixes {
		name := filepath.Clean(path) + ending
		text, err := load.SignatureFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := ps.offerSignature(ctx, name, digest, text, "", err); err != nil {
			return err
		}
	}
	return nil
}

// submitSignaturesFromURL submits the signatures beside a package's URL, if the mesh requires signatures.
func (ps *packageSet) submitSignaturesFromURL(ctx context.Context, address, digest string) error {
	p, err := ps.signingPolicy(ctx)
	if err != nil || !p.Required {
		return err
	}
	for _, ending := range signatureSuffixes {
		text, err := fetchSignature(ctx, ps.origin, address, ending)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := ps.offerSignature(ctx, artifact.FileNameFromURL(address)+ending, digest, text, address, err); err != nil {
			return err
		}
	}
	return nil
}

// offerSignature submits a signature file, or emits a notice about why it was not accepted. sigErr is the error from
// reading the file, if any.
func (ps *packageSet) offerSignature(ctx context.Context, name, digest, text, from string, sigErr error) error {
	p, err := ps.signingPolicy(ctx)
	if err != nil || len(p.Keys) == 0 {
		return err // if the mesh trusts no key, there is no point in submitting a signature
	}
	if sigErr == nil {
		sigErr = ps.submitSignature(ctx, digest, text, from)
	}
	switch api.CodeOf(sigErr) {
	case api.CodeNoLeader, api.CodeUnknown, api.CodeDenied:
		return sigErr
	}
	if sigErr != nil {
		ps.client.notifyf(NoticeNote, "%s is not taken: %s", name, textfile.OneLine(sigErr.Error()))
	}
	return ctx.Err()
}

// signingPolicy returns the mesh's signing policy. It asks the agent only once.
func (ps *packageSet) signingPolicy(ctx context.Context) (api.Signing, error) {
	if ps.policy == nil {
		p, err := ps.client.Signing(ctx)
		if err != nil {
			return p, err
		}
		ps.policy = &p
	}
	return *ps.policy, nil
}

// fetchSignature downloads the signature of a package. Its URL is the package's URL plus a suffix such as ".sig". It returns
// fs.ErrNotExist if the server has no such file.
func fetchSignature(ctx context.Context, client *http.Client, packageURL, suffix string) (string, error) {
	if err := artifact.CheckURL(packageURL); err != nil {
		return "", err
	}
	u, err := url.Parse(packageURL)
	if err != nil {
		return "", err
	}
	u.Path, u.RawPath = u.Path+suffix, u.EscapedPath()+suffix // %2F must stay escaped

	ctx, cancel := context.WithTimeout(ctx, originTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return "", err
	}
	if client == nil {
		client = newHTTPSOnlyClient()
		defer client.CloseIdleConnections()
	}

	resp, err := client.Do(req)
	if err != nil {
		return "", fmt.Errorf("read signature: %w", err)
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return load.Signature(u.Host+u.Path, resp.Body)
	case http.StatusNotFound, http.StatusGone:
		return "", fs.ErrNotExist
	}
	return "", fmt.Errorf("read signature: %s answered %s", u.Host, resp.Status)
}

// newHTTPSOnlyClient returns a client without credentials that follows redirects only to https.
func newHTTPSOnlyClient() *http.Client {
	return &http.Client{
		Transport: http.DefaultTransport.(*http.Transport).Clone(), //nolint:forcetypeassert // the standard library's
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if r.URL.Scheme != "https" || len(via) > 5 {
				return errors.New("redirected too often, or to something that is not https")
			}
			return nil
		},
	}
}
