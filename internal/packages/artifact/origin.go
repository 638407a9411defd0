package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	maxRedirects = 5
	urlTries     = 3
)

// originClient returns the HTTP client for servers outside of the mesh. It has no certificate, no cookies and no
// credentials, so it can leak none. Every redirect must lead to https.
func originClient() *http.Client {
	t := http.DefaultTransport.(*http.Transport).Clone() //nolint:forcetypeassert // the standard library's
	t.DisableCompression = true                          // the digest is of the bytes as they are served
	t.ResponseHeaderTimeout = 30 * time.Second
	return &http.Client{Transport: t, CheckRedirect: func(r *http.Request, via []*http.Request) error {
		r.Header.Del("Referer") // a URL may contain secrets
		switch {
		case len(via) > maxRedirects:
			return fmt.Errorf("more than %d redirects", maxRedirects)
		case r.URL.Scheme != "https":
			return fmt.Errorf("redirected to %s://: only https is fetched", r.URL.Scheme)
		}
		return nil
	}}
}

// CheckURL refuses URLs that are not https, and URLs with credentials, which would
// be shown to everyone who may read the declaration.
func CheckURL(raw string) error {
	u, err := url.Parse(raw)
	switch {
	case err != nil || u.Host == "":
		return refused("the address cannot be read")
	case u.Scheme != "https":
		return refused("only https:// is fetched")
	case u.User != nil:
		return refused("an address with a user or password in it is not fetched")
	}
	return nil
}

// fetchFromURL downloads a package from a server outside the mesh. It resumes an earlier partial download, and retries a
// few times.
func (f *Fetcher) fetchFromURL(ctx context.Context, r Request) error {
	if err := CheckURL(r.URL); err != nil {
		return err
	}
	client := f.cfg.Origin
	if client == nil {
		client = originClient()
		defer client.CloseIdleConnections()
	}

	u, _ := url.Parse(r.URL)
	var err error
	for try := range urlTries {
		if try > 0 {
			sleep.For(ctx, f.cfg.Retry/2+jitter(f.cfg.Retry))
		}
		err = f.tryURL(ctx, client, r, u)
		var final *statusError
		if err == nil || ctx.Err() != nil || isLocalFault(err) || errors.As(err, &final) && final.code < 500 {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("from %s: %w", u.Host, err)
	}
	return nil
}

// statusError is an HTTP response status other than a successful download.
type statusError struct{ code int }

func (e *statusError) Error() string {
	return "the server answered " + strconv.Itoa(e.code) + " " + http.StatusText(e.code)
}

// Unwrap returns ErrAbsent if the server does not know the URL.
func (e *statusError) Unwrap() error {
	if e.code == http.StatusNotFound || e.code == http.StatusGone {
		return ErrAbsent
	}
	return nil
}

func (f *Fetcher) tryURL(ctx context.Context, client *http.Client, r Request, u *url.URL) error {
	s := f.cfg.Store
	file, downloaded, err := s.parts.openDownload(r.Digest)
	if err != nil {
		return &diskError{err}
	}
	defer file.Close()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := f.newWatchdog(cancel)
	defer w.stop()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	if downloaded > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", downloaded))
	}
	resp, err := client.Do(req)
	if err != nil {
		var inner *url.Error
		if errors.As(err, &inner) {
			err = inner.Err // unwrap the error to drop the URL; the caller adds the server's name
		}
		return contextCauseOr(ctx, err)
	}
	defer resp.Body.Close()

	switch {
	case resp.StatusCode == http.StatusPartialContent && rangeStartsAt(resp, downloaded):
	case resp.StatusCode == http.StatusOK:
		downloaded = 0
	case resp.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return f.finishDownload(ctx, file, r)
	default:
		return &statusError{resp.StatusCode}
	}
	if err := f.appendResponse(ctx, file, downloaded, resp, w, r); err != nil {
		return err
	}
	return f.finishDownload(ctx, file, r)
}

func rangeStartsAt(resp *http.Response, offset int64) bool {
	return strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset))
}

// appendResponse continues a download by writing the response's body to the file at the given offset.
func (f *Fetcher) appendResponse(ctx context.Context, file *os.File, offset int64, resp *http.Response, w *watchdog, r Request) error {
	s := f.cfg.Store
	if offset+max(resp.ContentLength, 0) > s.cfg.Limits.Package {
		return refused("larger than %s", bytesize.Binary(s.cfg.Limits.Package))
	}
	if err := s.disk.checkSpace(ctx, max(resp.ContentLength, 0)); err != nil {
		return err
	}

	if err := file.Truncate(offset); err != nil {
		return &diskError{err}
	}
	if _, err := file.Seek(offset, io.SeekStart); err != nil {
		return &diskError{err}
	}

	out := &spaceCheckingWriter{ctx: ctx, disk: s.disk, w: &downloadWriter{file, offset, offset + resp.ContentLength, r.Progress, resp.Request.URL.Host}}
	n, err := io.Copy(out, io.LimitReader(f.rateLimitedReader(ctx, w, resp.Body), s.cfg.Limits.Package-offset+1))
	if err == nil && offset+n > s.cfg.Limits.Package {
		return refused("larger than %s", bytesize.Binary(s.cfg.Limits.Package))
	}
	return contextCauseOr(ctx, err)
}

// downloadWriter writes a download to its file and reports progress. It marks write errors as disk errors.
type downloadWriter struct {
	f            *os.File
	offset, size int64
	progress     func(done, size int64, from string)
	host         string
}

func (w *downloadWriter) Write(p []byte) (int, error) {
	n, err := w.f.Write(p)
	if err != nil {
		err = &diskError{err}
	}
	w.offset += int64(n)
	w.progress(w.offset, max(w.size, w.offset), w.host)
	return n, err
}

// finishDownload verifies a downloaded file and commits it to the store. It removes a file that does not match, so that
// the next attempt starts over.
func (f *Fetcher) finishDownload(ctx context.Context, file *os.File, r Request) error {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return &diskError{err}
	}
	sum := newChunker()
	if _, err := io.Copy(sum, contextReader{ctx, file}); err != nil {
		return &diskError{err}
	}
	d, chunks := sum.finish()
	if d != r.Digest {
		return errors.Join(fmt.Errorf("%w: got %s", ErrCorrupt, d.Short()), os.Remove(file.Name()))
	}
	return f.cfg.Store.commit(file, d, meta{Chunks: chunks, Name: FileNameFromURL(r.URL)})
}

// FileNameFromURL returns the name of a package from a URL: the last element of its
// path.
func FileNameFromURL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return ""
	}
	return cleanName(u.Path)
}
