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
	"github.com/ganglion-mesh/ganglion/internal/front/load"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// signatureSuffixes are the suffixes that signing tools append to the name of the signed file.
var signatureSuffixes = [...]string{".minisig", ".sig"}

const (
	// stuckFor is how long the leader may make no progress fetching a package whose signature
	// it must check.
	stuckFor = 10 * time.Second
	// originTimeout is how long a server outside of the mesh may take to send a
	// signature.
	originTimeout = 15 * time.Second
)

// submitSignature sends a signature to the leader, and waits while the leader fetches the
// package to check it. from is the URL to use if no host has the package.
func (c *Client) submitSignature(ctx context.Context, digest, text, from string) (api.SignatureResponse, error) {
	defer c.progress("")
	key, heard := rand.Text(), time.Now()
	for {
		out, err := postKeyed[api.SignatureResponse](ctx, c, "/v1/artifacts/"+digest+"/signatures", key, api.SignatureRequest{Signature: text, URL: from})
		switch {
		case err != nil || out.Waiting == "":
			return out, err
		case !out.Stuck:
			heard = time.Now()
		case time.Since(heard) > stuckFor:
			return out, fmt.Errorf("sign package %s: the leader needs it to check the signature: %s; push it, or sign the line that names it", artifact.Digest(digest).Short(), out.Waiting)
		}
		c.progress("the leader gets the package to check its signature: " + out.Waiting)
		if !pause.For(ctx, retryPause) {
			return out, ctx.Err()
		}
	}
}

// submit calls submitSignature and records the signers.
func (b *packageSet) submit(ctx context.Context, digest, text, from string) error {
	out, err := b.client.submitSignature(ctx, digest, text, from)
	if err == nil {
		b.signed = out.SignedBy
	}
	return err
}

// submitBeside submits the signatures beside a pushed file. An invalid one is reported and
// skipped: the mesh decides whether a signature is required.
func (b *packageSet) submitBeside(ctx context.Context, digest, path string) error {
	for _, ending := range signatureSuffixes {
		name := filepath.Clean(path) + ending
		text, err := load.SignatureFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := b.offer(ctx, name, digest, text, "", err); err != nil {
			return err
		}
	}
	return nil
}

// submitFromOrigin submits the signatures beside a package's URL, if the mesh requires signatures.
func (b *packageSet) submitFromOrigin(ctx context.Context, address, digest string) error {
	p, err := b.signing(ctx)
	if err != nil || !p.Required {
		return err
	}
	for _, ending := range signatureSuffixes {
		text, err := fetchSignature(ctx, b.origin, address, ending)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := b.offer(ctx, artifact.PlainName(address)+ending, digest, text, address, err); err != nil {
			return err
		}
	}
	return nil
}

// offer submits a signature that was found, or reports why it was not accepted.
func (b *packageSet) offer(ctx context.Context, name, digest, text, from string, found error) error {
	p, err := b.signing(ctx)
	if err != nil || len(p.Keys) == 0 {
		return err // the mesh trusts no key
	}
	if found == nil {
		found = b.submit(ctx, digest, text, from)
	}
	switch api.CodeOf(found) {
	case api.CodeNoLeader, api.CodeUnknown, api.CodeDenied:
		return found
	}
	if found != nil {
		b.client.notifyf(NoticeNote, "%s is not taken: %s", name, textfile.OneLine(found.Error()))
	}
	return ctx.Err()
}

// signing is the mesh's policy, asked for once.
func (b *packageSet) signing(ctx context.Context) (api.Signing, error) {
	if b.policy == nil {
		p, err := b.client.Signing(ctx)
		if err != nil {
			return p, err
		}
		b.policy = &p
	}
	return *b.policy, nil
}

// fetchSignature downloads address with ending appended to its path. It returns
// fs.ErrNotExist if the file is missing.
func fetchSignature(ctx context.Context, client *http.Client, address, ending string) (string, error) {
	if err := artifact.CheckURL(address); err != nil {
		return "", err
	}
	u, err := url.Parse(address)
	if err != nil {
		return "", err
	}
	u.Path, u.RawPath = u.Path+ending, u.EscapedPath()+ending // %2F must stay escaped
	ctx, cancel := context.WithTimeout(ctx, originTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return "", err
	}
	if client == nil {
		client = httpsOnly()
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

// httpsOnly returns a client without credentials that follows redirects only to https.
func httpsOnly() *http.Client {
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
