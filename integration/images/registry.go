//go:build linux

package images

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/crypto/bcrypt"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// RegistryOptions says where a registry runs.
type RegistryOptions struct {
	// Netns is the name of a network namespace of ip netns whose loopback interface is up.
	// Without it, the registry runs in the test's namespace.
	Netns string
}

// Registry is Debian's docker-registry on a loopback port, with plain HTTP and one login.
// Its methods enter the registry's network namespace themselves, and may be called concurrently.
type Registry struct {
	Addr           string // 127.0.0.1:PORT
	User, Password string
	DockerConfig   string // a directory for DOCKER_CONFIG, whose config.json holds the login

	// Stop ends the registry and waits for that. The end of the test calls it too.
	Stop func()

	client *http.Client
	holder sync.Map // for each digest, a repository that has the blob
}

const registryConfig = `version: 0.1
log: {level: info, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: %q}}
auth: {htpasswd: {realm: test, path: %q}}
http: {addr: "127.0.0.1:0", secret: test}
`

// StartRegistry starts an empty registry and returns when it listens. It skips the test as Archive does.
func StartRegistry(t testing.TB, opt RegistryOptions) *Registry {
	t.Helper()
	tiertest.Heavy(t, "runs docker-registry")
	program, err := exec.LookPath("docker-registry")
	if err != nil {
		check(t, "start registry", unavailable("docker-registry is missing; run make deps"))
	}
	r := &Registry{User: "tester", Password: rand.Text(), DockerConfig: t.TempDir()}
	hash, err := bcrypt.GenerateFromPassword([]byte(r.Password), bcrypt.MinCost) // each request pays the cost
	check(t, "hash password", err)
	dir := t.TempDir()
	config, htpasswd := filepath.Join(dir, "config.yml"), filepath.Join(dir, "htpasswd")
	check(t, "configure registry", errors.Join(
		os.WriteFile(htpasswd, fmt.Appendf(nil, "%s:%s\n", r.User, hash), 0o600),
		os.WriteFile(config, fmt.Appendf(nil, registryConfig, filepath.Join(dir, "data"), htpasswd), 0o600)))

	argv, transport := []string{program, "serve", config}, &http.Transport{}
	if opt.Netns != "" {
		argv = append([]string{"nsenter", "--net=/run/netns/" + opt.Netns}, argv...)
		transport.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) { return dialIn(ctx, opt.Netns, addr) }
	}
	r.client = &http.Client{Transport: transport}
	t.Cleanup(transport.CloseIdleConnections)
	check(t, "start registry", r.start(t, argv))

	login := base64.StdEncoding.EncodeToString([]byte(r.User + ":" + r.Password))
	auths := fmt.Appendf(nil, `{"auths": {%q: {"auth": %q}}}`, r.Addr, login)
	check(t, "write login", os.WriteFile(filepath.Join(r.DockerConfig, "config.json"), auths, 0o600))
	return r
}

// start runs the registry, and sets Addr and Stop.
func (r *Registry) start(t testing.TB, argv []string) error {
	ctx, cancel := context.WithCancel(context.Background())
	listening, ended := make(chan string, 1), make(chan struct{})
	var err error
	go func() {
		defer close(ended)
		err = serve(ctx, argv, listening)
	}()
	r.Stop = func() { cancel(); <-ended }
	t.Cleanup(r.Stop)
	select {
	case r.Addr = <-listening:
		return nil
	case <-ended:
		return err
	case <-time.After(time.Minute):
		return errors.New("no port in the log after a minute")
	}
}

var listeningLine = regexp.MustCompile(`listening on (127\.0\.0\.1:\d+)`)

// serve runs the registry until ctx ends, and sends the address from its log.
func serve(ctx context.Context, argv []string, listening chan<- string) error {
	// The parent's death signal comes when the starting thread ends, so this goroutine keeps the thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = []string{} // variables named REGISTRY_* would override the configuration
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log, err := cmd.StderrPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	var before []string
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if m := listeningLine.FindStringSubmatch(lines.Text()); m != nil {
			listening <- m[1]
			break
		}
		before = append(before, lines.Text())
	}
	_, _ = io.Copy(io.Discard, log) // Wait reports why the log ended
	return errors.Join(cmd.Wait(), fmt.Errorf("registry ended: %s", strings.Join(before, "; ")))
}

// dialIn connects to an address in a named network namespace.
func dialIn(ctx context.Context, name, addr string) (conn net.Conn, err error) {
	ns, err := netns.GetFromName(name)
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	runtime.LockOSThread()
	home, err := netns.Get()
	if err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	defer home.Close()
	if err = netns.Set(ns); err == nil {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	if netns.Set(home) == nil { // otherwise the thread ends with the transport's goroutine
		runtime.UnlockOSThread()
	}
	return conn, err
}

// Push uploads an archive from Archive or Variant as "repository:tag", in Docker's format, and
// returns the full reference.
func (r *Registry) Push(t testing.TB, archive, name string) (ref string) {
	t.Helper()
	img, err := load(archive)
	check(t, "read "+archive, err)
	repo, tag := splitTag(name)
	check(t, "push "+name, r.putManifest(t.Context(), repo, tag, r.pushParts(t, repo, img)))
	return r.Addr + "/" + repo + ":" + tag
}

// PushIndex uploads one archive for each platform, such as "linux/arm64" or "linux/arm/v7", and an
// index of them as "repository:tag". It returns the full reference. Each image's configuration
// names its platform; the programs in it remain this machine's.
func (r *Registry) PushIndex(t testing.TB, archives map[string]string, name string) (ref string) {
	t.Helper()
	repo, tag := splitTag(name)
	index := manifest{SchemaVersion: 2, MediaType: dockerTypes.index}
	for _, p := range slices.Sorted(maps.Keys(archives)) {
		img, err := load(archives[p])
		check(t, "read "+archives[p], err)
		parts := strings.Split(p+"//", "/")
		img.config.platform = platform{OS: parts[0], Architecture: parts[1], Variant: parts[2]}
		top := r.pushParts(t, repo, img)
		check(t, "push "+name+" for "+p, r.putManifest(t.Context(), repo, top.Digest, top))
		index.Manifests = append(index.Manifests, top)
	}
	check(t, "push "+name, r.putManifest(t.Context(), repo, tag, documentBlob(t, index.MediaType, index)))
	return r.Addr + "/" + repo + ":" + tag
}

func splitTag(name string) (repo, tag string) {
	if repo, tag, ok := strings.Cut(name, ":"); ok {
		return repo, tag
	}
	return name, "latest"
}

// pushParts uploads the layers and the configuration of an image, and returns its manifest.
func (r *Registry) pushParts(t testing.TB, repo string, img *image) blob {
	t.Helper()
	top, parts := img.blobs(t, dockerTypes)
	for _, b := range parts {
		check(t, "push to "+repo, r.putBlob(t.Context(), repo, b))
	}
	return top
}

// putBlob uploads a blob, or mounts it from a repository that has it.
func (r *Registry) putBlob(ctx context.Context, repo string, b blob) error {
	start := "http://" + r.Addr + "/v2/" + repo + "/blobs/uploads/"
	if from, ok := r.holder.Load(b.Digest); ok {
		_, err := r.send(ctx, http.MethodPost, fmt.Sprintf("%s?mount=%s&from=%s", start, b.Digest, from), nil, http.StatusCreated)
		return err
	}
	upload, err := r.send(ctx, http.MethodPost, start, nil, http.StatusAccepted)
	if err != nil {
		return err
	}
	b.MediaType = "application/octet-stream"
	if _, err := r.send(ctx, http.MethodPut, upload+"&digest="+url.QueryEscape(b.Digest), &b, http.StatusCreated); err != nil {
		return err
	}
	r.holder.Store(b.Digest, repo)
	return nil
}

func (r *Registry) putManifest(ctx context.Context, repo, reference string, b blob) error {
	_, err := r.send(ctx, http.MethodPut, "http://"+r.Addr+"/v2/"+repo+"/manifests/"+reference, &b, http.StatusCreated)
	return err
}

// send makes a request with the login, and returns the header Location. The body may be nil.
func (r *Registry) send(ctx context.Context, method, target string, body *blob, want int) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, target, nil)
	if err != nil {
		return "", err
	}
	req.SetBasicAuth(r.User, r.Password)
	if body != nil {
		if req.Body, err = os.Open(body.content.path); err != nil { // the client closes it
			return "", err
		}
		req.ContentLength = body.Size
		req.Header.Set("Content-Type", body.MediaType)
	}
	resp, err := r.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != want {
		text, _ := io.ReadAll(resp.Body)
		return "", fmt.Errorf("%s %s: %s: %s", method, req.URL.Path, resp.Status, text)
	}
	return resp.Header.Get("Location"), nil
}
