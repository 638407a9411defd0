//go:build linux

package https

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestMain is also the app of the tests, which answers with its greeting and the name of its copy.
func TestMain(m *testing.M) {
	if greeting := os.Getenv("HTTPS_TEST_GREETING"); greeting != "" {
		if greeting == deaf {
			time.Sleep(time.Hour)
		}
		if port := os.Getenv("PORT_IMAPS"); port != "" {
			serveTLS(port, os.Getenv("CREDENTIALS_DIRECTORY")+"/tls")
		}
		panic(http.ListenAndServe(":"+os.Getenv("PORT_HTTP"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			if greeting == broken && r.URL.Path == "/page" {
				w.WriteHeader(http.StatusInternalServerError)
			}
			fmt.Fprintf(w, "%s from %s/%s", greeting, os.Getenv("GANGLION_APP"), os.Getenv("GANGLION_COPY"))
		})))
	}
	code := m.Run()
	rig.RemoveBinary()
	os.Exit(code)
}

func TestBuildBinary(t *testing.T) { rig.Binary(t) }

// webApp declares an app with the port http. rest has its routes, and other keys and blocks.
func webApp(t testing.TB, name, greeting, rest string) string {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf(`app %q {
  run {
    command = [%q]
    env     = { HTTPS_TEST_GREETING = %q }
  }
  port "http" {}
  check "http" {}
  update { healthy_for = "100ms" }
  %s
}
`, name, rig.Public(t, self), greeting, rest)
}

// route declares a route to the port http.
func route(name, tls string) string {
	return fmt.Sprintf("route %q {\nport = \"http\"\ntls = %q\n}\n", name, tls)
}

// browser returns a client on the host from, for which each name resolves to addr.
func browser(from *rig.Host, addr string, roots *x509.CertPool) *http.Client {
	return &http.Client{Timeout: waittest.Timeout, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots},
		DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(to)
			return from.Dial(ctx, network, net.JoinHostPort(addr, port))
		},
	}}
}

// expect sends a request, and fails unless the answer is 200 and begins with want.
func expect(c *http.Client, method, url, want string) error {
	req, err := http.NewRequest(method, url, nil)
	if err != nil {
		return err
	}
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || !strings.HasPrefix(string(body), want)) {
		err = fmt.Errorf("%s %s: %s %q, want %q", method, url, resp.Status, body, want)
	}
	return err
}

// awaitAnswer waits until a new connection gets an answer that begins with want.
func awaitAnswer(t testing.TB, c *http.Client, url, want string) time.Duration {
	t.Helper()
	return waittest.For(t, "an answer of "+url, func() error {
		defer c.CloseIdleConnections()
		return expect(c, http.MethodGet, url, want)
	})
}

// selfSigned returns the certificate and the key of a name as PEM, and a pool that trusts it.
func selfSigned(t testing.TB, name string) (string, *x509.CertPool) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(90 * 24 * time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, _ := x509.MarshalPKCS8PrivateKey(key)
	chain, roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), x509.NewCertPool()
	roots.AppendCertsFromPEM(chain)
	return string(chain) + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})), roots
}
