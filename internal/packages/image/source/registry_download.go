package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// stallTimeout is how long a layer download may receive no data before it is retried. The client streams each layer from the
// registry straight to the agent, and the agent aborts after a minute without data. So all tries together must take less
// than a minute.
const stallTimeout = 15 * time.Second

// blobDownload reads a blob, and resumes when the connection breaks or stalls.
type blobDownload struct {
	from     registry
	request  *http.Request
	offset   int64
	failures int // failed tries since the last byte was received

	body   io.ReadCloser
	skip   int64 // bytes of body to discard, because the server ignored the Range header
	cancel context.CancelCauseFunc
}

func (r registry) blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	// The transport changes https to http if it has found that the registry speaks only plain HTTP.
	req, err := http.NewRequestWithContext(ctx, http.MethodGet,
		fmt.Sprintf("https://%s/v2/%s/blobs/%s", r.repo.RegistryStr(), r.repo.RepositoryStr(), url.PathEscape(digest)), nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept-Encoding", "identity")
	d := &blobDownload{from: r, request: req}
	if err := d.open(resolveTimeout); err != nil { // a long timeout: a registry mirror may have to fetch the blob first
		return nil, r.explainError(err)
	}
	return d, nil
}

func (d *blobDownload) open(timeout time.Duration) error {
	ctx, cancel := context.WithCancelCause(d.request.Context())
	d.cancel = cancel
	defer d.cancelAfter(timeout).Stop()
	req := d.request.Clone(ctx)
	if d.offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	}

	resp, err := d.from.blobs.Do(req) //nolint:bodyclose // Close does
	if err != nil {
		d.Close()
		return errors.Unwrap(err) // without the URL, which may be signed
	}
	d.body, d.skip = resp.Body, 0
	if resp.StatusCode == http.StatusOK {
		d.skip = d.offset
	}
	if err = transport.CheckError(resp, http.StatusOK, http.StatusPartialContent); err != nil {
		d.Close()
	}
	return err
}

func (d *blobDownload) cancelAfter(timeout time.Duration) *time.Timer {
	cancel := d.cancel
	return time.AfterFunc(timeout, func() { cancel(os.ErrDeadlineExceeded) })
}

func (d *blobDownload) Read(p []byte) (int, error) {
	for {
		n, err := d.readOnce(p)
		d.offset += int64(n)
		switch {
		case n > 0 || len(p) == 0:
			d.failures = 0
			return n, nil // any error is returned again by the next read of the body
		case err == nil:
			continue
		case err == io.EOF && d.body != nil: //nolint:errorlint // as io.Reader defines it
			return 0, err
		}

		d.Close()
		if d.failures++; d.failures == maxTries || d.request.Context().Err() != nil {
			return 0, fmt.Errorf("the download from registry %s broke off after %d bytes: %w", d.from.repo.RegistryStr(), d.offset, err)
		}
	}
}

func (d *blobDownload) readOnce(p []byte) (int, error) {
	if d.body == nil {
		if err := d.open(stallTimeout); err != nil {
			return 0, err
		}
	}
	defer d.cancelAfter(stallTimeout).Stop()
	n, err := d.body.Read(p)
	skipped := min(int64(n), d.skip)
	d.skip -= skipped
	return copy(p, p[skipped:n]), err
}

func (d *blobDownload) Close() error {
	if d.body != nil {
		d.body.Close()
	}
	d.body = nil
	d.cancel(nil)
	return nil
}
