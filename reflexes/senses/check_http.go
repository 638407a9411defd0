package senses

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// newHTTPProbe returns a probe that sends a GET request and checks the status. The probe does not follow redirects, which
// may lead away from the copy. A Host header sets the virtual host and the TLS server name; the connection still goes
// to the copy.
func newHTTPProbe(c intent.Check, t Target) (Probe, error) {
	port, err := t.port(c.Port)
	if err != nil {
		return nil, err
	}
	path := "/" + strings.TrimPrefix(c.Path, "/")
	ref, err := url.Parse(path)
	if err != nil {
		return nil, fmt.Errorf("probe path %q: %w", c.Path, err)
	}

	base := url.URL{
		Scheme: cmp.Or(c.Scheme, intent.SchemeHTTP), Host: net.JoinHostPort(t.Addrs[0], port),
		Path: ref.Path, RawPath: ref.RawPath, RawQuery: ref.RawQuery,
	}
	header := http.Header{"User-Agent": {"ganglion-check"}}
	for name, value := range c.Headers {
		header.Set(name, value)
	}
	host := cmp.Or(header.Get("Host"), base.Host)
	client := t.httpClient(port, host)

	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, base.String(), http.NoBody)
		if err != nil {
			return err
		}
		req.Header, req.Host = header.Clone(), host
		resp, err := client.Do(req)
		if errors.Is(err, http.ErrSchemeMismatch) {
			return errors.New(`the port answers plain HTTP; remove scheme = "https" from the check`)
		}
		if err != nil {
			return shortenError(err)
		}
		resp.Body.Close()
		return checkStatusCode(c, path, resp.StatusCode)
	}, nil
}

// httpClient returns a client that connects only to the copy's port.
func (t Target) httpClient(port, host string) *http.Client {
	return &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return t.dial(ctx, port) },
			// Skip verification: the connection stays on this host, and certificates rarely name the copy's address.
			TLSClientConfig:        &tls.Config{InsecureSkipVerify: true, ServerName: (&url.URL{Host: host}).Hostname()},
			DisableKeepAlives:      true, // the probe must show that new connections work
			DisableCompression:     true,
			MaxResponseHeaderBytes: 64 << 10,
		},
	}
}

// checkStatusCode returns an error unless the check accepts the status code, by default 200 to 399. If a field of the
// check is a likely cause, the error names that field.
func checkStatusCode(c intent.Check, path string, code int) error {
	advice := ""
	switch {
	case slices.Contains(c.Status, code), len(c.Status) == 0 && code >= 200 && code <= 399:
		return nil
	case len(c.Status) > 0:
		advice = fmt.Sprintf("; check.status is %v", c.Status)
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		advice = fmt.Sprintf("; send credentials in check.headers, or accept the answer with status = [%d]", code)
	case code == http.StatusBadRequest && c.Scheme != intent.SchemeHTTPS:
		advice = `; the server may need scheme = "https", or a Host in check.headers`
	case code == http.StatusBadRequest, code == http.StatusMisdirectedRequest:
		advice = "; the server may need a Host in check.headers"
	case code == http.StatusNotFound:
		advice = "; set check.path to a page that exists"
	}
	return fmt.Errorf("GET %s answered %d %s%s", path, code, http.StatusText(code), advice)
}
