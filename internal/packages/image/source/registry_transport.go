package source

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// privateRegistriesEnv is the environment variable that lists the registries that may redirect to private addresses. With
// http:// before its name, a registry may also speak plain HTTP.
const privateRegistriesEnv = "GANGLION_PRIVATE_REGISTRIES"

const (
	maxTries      = 3
	maxRetryAfter = 10 * time.Second
)

var errPrivateAddress = errors.New("it refers to another server at a private address")

// registryTransport is the HTTP transport to one registry and to the servers that it refers to, such as its token service.
type registryTransport struct {
	host           string
	private, plain bool // whether the user allows private addresses, and plain HTTP, for this registry
	next           http.RoundTripper

	tokenHost    atomic.Pointer[string] // real address of the token service, which replaces tokenAlias in requests
	exposedLogin atomic.Bool            // a password was sent unencrypted, without the user's consent
}

func newRegistryTransport(host string) (*registryTransport, error) {
	l := &registryTransport{host: host}
	for entry := range strings.FieldsFuncSeq(strings.ToLower(os.Getenv(privateRegistriesEnv)), func(r rune) bool {
		return strings.ContainsRune(", \t\r\n\"'", r)
	}) {
		entry, plain := strings.CutPrefix(strings.TrimPrefix(entry, "https://"), "http://")
		if strings.EqualFold(strings.TrimSuffix(entry, "/"), host) {
			l.private, l.plain = true, l.plain || plain
		}
	}
	roots, err := trustedCAs(host)
	l.next = &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true,
		TLSHandshakeTimeout: 10 * time.Second, IdleConnTimeout: 30 * time.Second,
		HTTP2: &http.HTTP2Config{SendPingTimeout: stallTimeout / 2, PingTimeout: stallTimeout}, // a download must not resume on a dead connection
	}
	return l, err
}

// trustedCAs returns the system's CA certificates, and those that docker and podman trust for host.
func trustedCAs(host string) (*x509.CertPool, error) {
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	dirs := []string{"/etc/docker", "/etc/containers"}
	if home, err := os.UserHomeDir(); err == nil {
		dirs = append(dirs, home+"/.docker", home+"/.config/docker", home+"/.config/containers")
	}
	for _, dir := range dirs {
		dir = filepath.Join(dir, "certs.d", host)
		files, _ := os.ReadDir(dir) // most of these directories are missing or unreadable
		for _, f := range files {
			if filepath.Ext(f.Name()) != ".crt" {
				continue
			}
			pem, err := readDocument(os.Open(filepath.Join(dir, f.Name())))
			if err != nil && !errors.Is(err, os.ErrPermission) {
				return nil, fmt.Errorf("read an authority of registry %s: %w", host, err)
			}
			pool.AppendCertsFromPEM(textfile.Decode(pem))
		}
	}
	return pool, nil
}

// tokenAlias is a placeholder host name for a token service at a private address that the user has allowed. The registry
// library refuses all such addresses, and has no option to allow them.
const tokenAlias = "token-service.invalid"

var realmHost = lazyregexp.New(`(?i)^Bearer\s.*\brealm="https?://([^/"?#@]+)[/"?]`)

func (t *registryTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if host := t.tokenHost.Load(); host != nil && req.URL.Host == tokenAlias {
		req = req.Clone(req.Context())
		req.URL.Host, req.Host = *host, *host
	}
	if _, _, password := req.BasicAuth(); password && req.URL.Scheme == "http" && !t.plain && ipOfURL(req.URL).IsPrivate() {
		t.exposedLogin.Store(true)
	}

	resp, err := t.sendWithRetry(req)
	if err != nil || req.URL.Host != t.host {
		return resp, err
	}

	challenge := resp.Header.Get("WWW-Authenticate")
	if m := realmHost().FindStringSubmatch(challenge); m != nil && m[1] != t.host && isPrivate(ipOfURL(&url.URL{Host: m[1]})) {
		if !t.private {
			resp.Body.Close()
			return nil, errPrivateAddress
		}
		t.tokenHost.Store(&m[1])
		resp.Header.Set("WWW-Authenticate", strings.Replace(challenge, "://"+m[1], "://"+tokenAlias, 1))
	}
	return resp, nil
}

// sendWithRetry sends a request. It repeats a GET after a broken connection, or while the server is busy.
func (t *registryTransport) sendWithRetry(req *http.Request) (*http.Response, error) {
	busy := []int{
		http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout,
	}
	for try := 1; ; try++ {
		resp, err := t.next.RoundTrip(req)
		wait := time.Duration(try) * time.Second
		again := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
		if err == nil {
			if seconds, err := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 32); err == nil {
				wait = time.Duration(seconds) * time.Second
			}
			again = slices.Contains(busy, resp.StatusCode) && wait <= maxRetryAfter
		}
		if end, bounded := req.Context().Deadline(); !again || try == maxTries || req.Method != http.MethodGet || bounded && time.Until(end) < 2*wait {
			return resp, err
		}
		if err == nil {
			resp.Body.Close()
		}
		sleep.For(req.Context(), wait)
	}
}

// checkRedirect keeps a registry from redirecting the client to other servers in the client's private network.
func (t *registryTransport) checkRedirect(req *http.Request, via []*http.Request) error {
	switch ip := ipOfURL(req.URL); {
	case len(via) >= 10:
		return errors.New("too many redirects")
	case !ip.IsValid() || ip == ipOfURL(via[0].URL):
	case isPrivate(ip) && !t.private:
		return errPrivateAddress
	case !isPrivate(ip) && !ip.IsGlobalUnicast():
		return fmt.Errorf("a redirect to %s is not allowed", ip)
	}
	return nil
}

// ipOfURL returns the IP address in u, or the zero value for a name.
func ipOfURL(u *url.URL) netip.Addr {
	ip, _ := netip.ParseAddr(u.Hostname())
	return ip.Unmap()
}

func isPrivate(ip netip.Addr) bool { return ip.IsPrivate() || ip.IsLoopback() }
