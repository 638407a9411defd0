package wire

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// HasArtifact asks whether the agent has a package.
func (c *Client) HasArtifact(ctx context.Context, digest string) (bool, error) {
	resp, err := c.sendRaw(ctx, http.MethodHead, "/v1/artifacts/"+digest, nil, nil, 0, "")
	if err != nil {
		return false, err
	}
	resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return true, nil
	case http.StatusNotFound:
		return false, nil
	case http.StatusPreconditionFailed, http.StatusForbidden: // HEAD has no body: get the error's text with a GET
		return false, c.Get(ctx, "/v1/mesh", nil, nil)
	}
	return false, api.Errorf(api.CodeInternal, "ask agent %s for package %s: it answered %s", c.addr, digest, resp.Status)
}

// PutArtifact sends a package of size bytes to the agent. A push that was cut off
// has changed nothing.
func (c *Client) PutArtifact(ctx context.Context, digest, name string, body io.Reader, size int64) error {
	resp, err := c.sendRaw(ctx, http.MethodPut, "/v1/artifacts/"+digest, url.Values{"name": {name}}, io.NopCloser(body), size, "")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		return readError(resp)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// ReadArtifact reads a package, or the part that the HTTP range byteRange selects. The
// caller closes the reader. A missing package is an Error with CodeNotFound.
func (c *Client) ReadArtifact(ctx context.Context, digest, byteRange string) (io.ReadCloser, error) {
	resp, err := c.sendRaw(ctx, http.MethodGet, "/v1/artifacts/"+digest, nil, nil, 0, byteRange)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		return nil, readError(resp)
	}
	if byteRange != "" && resp.StatusCode != http.StatusPartialContent {
		resp.Body.Close()
		return nil, api.Errorf(api.CodeInternal, "read package %s from agent %s: asked for a part, it sends all", digest, c.addr)
	}
	return resp.Body, nil
}

// sendRaw sends a request whose body or answer is not JSON.
func (c *Client) sendRaw(ctx context.Context, method, path string, query url.Values, body io.ReadCloser, size int64, byteRange string) (*http.Response, error) {
	target := c.base + path
	if len(query) > 0 {
		target += "?" + query.Encode()
	}
	var r io.Reader
	if body != nil {
		r = body
	}

	req, err := http.NewRequestWithContext(ctx, method, target, r)
	if err != nil {
		return nil, err
	}
	if req.ContentLength = size; body != nil {
		req.Header.Set("Content-Type", "application/octet-stream")
	}
	if byteRange != "" {
		req.Header.Set("Range", byteRange)
	}

	resp, err := c.http.Do(req)
	if err != nil {
		// Classify the error as that of a read-only request, whatever the method. An interrupted transfer changes nothing,
		// so the error must not say that the outcome is unknown.
		err = c.transportError(http.MethodGet, path, err)
		var known *api.Error
		if !errors.As(err, &known) && ctx.Err() != nil {
			err = ctx.Err()
		}
		return nil, err
	}
	return resp, nil
}
