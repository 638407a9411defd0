package source

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
)

var shopLayer = strings.Repeat("0123456789a", 20_000)

// shop is a registry with the image shop:1.
func shop(w http.ResponseWriter, r *http.Request) {
	config := `{"os":"linux","architecture":"amd64"}`
	content := encode(object{"config": object{"digest": digest(config)}, "layers": []object{{"digest": digest(shopLayer), "size": len(shopLayer)}}})
	for _, blob := range []string{config, shopLayer} {
		if strings.HasSuffix(r.URL.Path, digest(blob)) {
			content = blob
		}
	}
	w.Header().Set("Docker-Content-Digest", digest(content))
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(content))
}

// listen serves h on a loopback address. The library treats 127.0.0.2 as it treats a name.
func listen(t *testing.T, ip string, h http.HandlerFunc) (host string) {
	l, err := net.Listen("tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	s.Start()
	t.Cleanup(s.Close)
	return l.Addr().String()
}

func setHome(t *testing.T, home files) {
	dir := home.dir(t)
	for _, name := range []string{"HOME", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME", "DOCKER_CONFIG"} {
		t.Setenv(name, dir)
	}
	t.Setenv("REGISTRY_AUTH_FILE", "")
	t.Setenv(privateRegistriesEnv, "")
}

// pull reads shop:1. If refusal is set, that must fail, and not as an outage.
func pull(t *testing.T, host, refusal string) {
	t.Helper()
	var layer []byte
	src, err := FromRegistry(t.Context(), host+"/shop:1", both)
	if err == nil {
		layer, err = readDocument(src.Open(t.Context(), digest(shopLayer)))
	}
	if errors.Is(err, ErrUnreachable) || !strings.Contains(fmt.Sprint(err), cmp.Or(refusal, "<nil>")) || err == nil && string(layer) != shopLayer {
		t.Errorf("%d bytes, %v; want the error %q", len(layer), err, refusal)
	}
}

func TestRegistryWithPrivateCA(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(shop))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	host := s.Listener.Addr().String()
	setHome(t, nil)
	pull(t, host, "certs.d/"+host+"/ca.crt")
	setHome(t, files{".config/containers/certs.d/" + host + "/ca.crt": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))})
	pull(t, host, "")
}

func TestPullFromAPrivateRegistryRequiresListingItInTheEnvironment(t *testing.T) {
	tokens := listen(t, "127.0.0.1", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"token":"t"}`) })
	store := listen(t, "127.0.0.3", shop)
	for name, setting := range map[string]string{
		"plain HTTP": "http://" + listen(t, "127.0.0.2", shop),
		"tokens from another port": listen(t, "127.0.0.1", func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") == "Bearer t" {
				shop(w, r)
				return
			}
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+tokens+`/auth",service="registry"`)
			w.WriteHeader(http.StatusUnauthorized)
		}),
		"blobs at another address": listen(t, "127.0.0.1", func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "/blobs/") {
				http.Redirect(w, r, "http://"+store+r.URL.Path, http.StatusTemporaryRedirect)
				return
			}
			shop(w, r)
		}),
	} {
		t.Run(name, func(t *testing.T) {
			setHome(t, nil)
			host := strings.TrimPrefix(setting, "http://")
			pull(t, host, privateRegistriesEnv+"="+setting)
			t.Setenv(privateRegistriesEnv, `"other.example.org, `+strings.ToUpper(setting)+"/\"\r")
			pull(t, host, "")
		})
	}
}

func TestRegistryRateLimitIsHandled(t *testing.T) {
	setHome(t, nil)
	var refusals atomic.Int32
	host := listen(t, "127.0.0.1", func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") && refusals.Add(-1) >= 0 {
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		shop(w, r)
	})
	refusals.Store(maxTries + 1)
	pull(t, host, "status 429")
	pull(t, host, "")
	refusals.Store(100)
	pull(t, host, "") // the image is unchanged
}

func TestBrokenLayerDownloadResumes(t *testing.T) {
	for name, c := range map[string]struct {
		breaks  int32
		ranges  bool
		refusal string
	}{"by range": {100, true, ""}, "without ranges": {1, false, ""}, "never": {100, false, "the download from registry 127.0.0.1"}} {
		t.Run(name, func(t *testing.T) {
			setHome(t, nil)
			var requests atomic.Int32
			pull(t, listen(t, "127.0.0.1", func(w http.ResponseWriter, r *http.Request) {
				if !c.ranges {
					r.Header.Del("Range")
				}
				if strings.HasSuffix(r.URL.Path, digest(shopLayer)) && requests.Add(1) <= c.breaks {
					w = cutWriter{w}
				}
				shop(w, r)
			}), c.refusal)
		})
	}
}

// cutWriter ends an answer after its first write.
type cutWriter struct{ http.ResponseWriter }

func (w cutWriter) Write(p []byte) (int, error) {
	n, _ := w.ResponseWriter.Write(p)
	return n, io.ErrClosedPipe
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestStalledLayerDownloadResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := registry{repo: name.MustParseReference("registry.example.org/shop").Context()}
		r.blobs = &http.Client{Transport: roundTripper(func(req *http.Request) (*http.Response, error) {
			body, w := io.Pipe()
			go func() {
				if req.Header.Get("Range") == "bytes=2-" {
					io.WriteString(w, "cd")
				} else {
					io.WriteString(w, "ab")
					<-req.Context().Done()
				}
				w.CloseWithError(req.Context().Err())
			}()
			return &http.Response{StatusCode: http.StatusPartialContent, Body: body}, nil
		})}
		if got, err := readDocument(r.blob(t.Context(), digest("abcd"))); string(got) != "abcd" {
			t.Errorf("%q, %v", got, err)
		}
	})
}

func TestPlaintextLoginIsReported(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		l := registryTransport{plain: allowed, next: roundTripper(func(*http.Request) (*http.Response, error) { return nil, io.ErrClosedPipe })}
		req := httptest.NewRequest(http.MethodGet, "http://10.0.0.1/v2/", nil)
		req.SetBasicAuth("me", "secret")
		if _, err := l.RoundTrip(req); l.exposedLogin.Load() == allowed { //nolint:bodyclose // there is no answer
			t.Errorf("plain HTTP allowed: %t, and noticed: %[1]t (%v)", allowed, err)
		}
	}
}

func TestPodmanLoginForTheDefaultRegistry(t *testing.T) {
	key := strings.TrimPrefix(name.DefaultRegistry, "index.")
	setHome(t, files{"containers/auth.json": encode(object{"auths": object{key: object{"username": "me", "password": "secret"}}})})
	auth, err := findLogin(t.Context(), name.MustParseReference("me/shop").Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := auth.Authorization(); got.Username != "me" {
		t.Errorf("%+v", got)
	}
}
