//go:build linux

package https

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload/secretfiles"
)

const siteURL = "https://web.test/"

// leaderAndAgent returns a mesh of two hosts, of which the first is the only voter.
func leaderAndAgent(t *testing.T, flags ...string) (h1, h2 *rig.Host) {
	r := rig.New(t, 2)
	h1, h2 = r.Hosts[0], r.Hosts[1]
	h1.Flags, h2.Flags = flags, append([]string{"--voter", "never"}, flags...)
	r.Start()
	return h1, h2
}

// setCertificate stores a new certificate of web.test as the secret web-tls.
func setCertificate(t *testing.T, h *rig.Host) *x509.CertPool {
	pair, roots := selfSigned(t, "web.test")
	if out, err := h.Run("sh", "-c", `GANGLION_ADDR="unix:$1" "$0" secret set web-tls --yes <"$2"`, h.Binary, h.Socket(), h.File("pair.pem", pair)); err != nil {
		t.Fatal(err, out)
	}
	return roots
}

func ingressPids(h *rig.Host) []int {
	return slices.DeleteFunc(h.Pids(), func(pid int) bool {
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		return !strings.Contains(string(args), "\x00ingress\x00")
	})
}

// awaitIngress waits until a host has one ingress process, which is not the process earlier.
func awaitIngress(t *testing.T, pids func() []int, earlier int) (pid int) {
	t.Helper()
	waittest.For(t, "one new ingress process", func() error {
		found := pids()
		if len(found) != 1 || found[0] == earlier {
			return fmt.Errorf("there are %v", found)
		}
		pid = found[0]
		return nil
	})
	return pid
}

// steadyPosts sends requests that nobody may repeat, on new and on kept connections. The returned
// function ends that, and fails the test if one was lost.
func steadyPosts(t *testing.T, client func() *http.Client) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var sent atomic.Int64
	for n := range 3 {
		c := client()
		transport := c.Transport.(*http.Transport)
		transport.DisableKeepAlives, transport.ForceAttemptHTTP2 = n == 0, n == 1
		running.Go(func() {
			defer c.CloseIdleConnections()
			for ok := true; ok; ok = sleep.For(ctx, 2*time.Millisecond) {
				sent.Add(1)
				if err := expect(c, http.MethodPost, siteURL, "hello"); err != nil {
					t.Errorf("a request was lost: %v", err)
					return
				}
			}
		})
	}
	t.Cleanup(running.Wait)
	return func() {
		cancel()
		running.Wait()
		t.Logf("%d requests", sent.Load())
	}
}

func TestIngressProcessLifecycle(t *testing.T) {
	t.Parallel()
	h1, h2 := leaderAndAgent(t)
	pids := func() []int { return ingressPids(h2) }
	if _, err := os.Stat(filepath.Join(h2.DataDir(), "ingress")); err == nil || len(pids()) > 0 {
		t.Fatal("an ingress exists before a route")
	}
	roots := setCertificate(t, h1)
	client := func() *http.Client { return browser(h2, h2.Addr, roots) }
	h1.Must("apply", h1.File("web.hcl", webApp(t, "web", "hello", route("web.test", "web-tls")+`place { host = "h2" }`)))
	awaitAnswer(t, browser(h1, h1.Addr, roots), siteURL, "hello")
	awaitAnswer(t, client(), siteURL, "hello")
	pid := awaitIngress(t, pids, 0)
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if text := string(status); strings.Contains(text, "Uid:\t0\t") || !strings.Contains(text, "CapPrm:\t0000000000000000") {
		t.Errorf("the ingress has privileges:\n%s", text)
	}
	if shown := h2.Must("status") + h2.Must("status", "--local") + h2.Must("events", "--since", "5m"); strings.Contains(shown, "_ingress") {
		t.Errorf("the ingress shows as an app:\n%s", shown)
	}
	roots = setCertificate(t, h1)
	awaitAnswer(t, client(), siteURL, "hello")
	if out, err := exec.Command("grep", "-rlE", "-D", "skip", "PRIVATE KEY|LS0tLS1CRUdJTi", h2.DataDir()+"/ingress", h2.DataDir()+"/apps").Output(); len(out) > 0 {
		t.Errorf("a key is on the disk: %s%v", out, err)
	}

	t.Log("the agent is killed, and restarted")
	stop := steadyPosts(t, client)
	h2.Kill()
	awaitAnswer(t, client(), siteURL, "hello")
	h2.StartAgent()
	awaitAdopted(t, h2)
	if now := pids(); !slices.Equal(now, []int{pid}) {
		t.Errorf("the ingress was %d, and is %v", pid, now)
	}

	t.Log("an upgrade")
	h2.StopAgent()
	next := filepath.Join(h2.Dir, "ganglion")
	if out, err := exec.Command("install", h2.Binary, next).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	h2.Binary = next
	h2.StartAgent()
	pid = awaitIngress(t, pids, pid)
	if runs, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); runs != next {
		t.Errorf("the ingress runs %s", runs)
	}
	stop()

	t.Log("the process is killed in a hard freeze")
	h2.Must("freeze", "--hard")
	syscall.Kill(pid, syscall.SIGKILL)
	awaitIngress(t, pids, pid)
	awaitAnswer(t, client(), siteURL, "hello")
	h2.Must("thaw")

	t.Log("a boot without a leader")
	h1.Kill()
	h2.Crash()
	clearTmpfs(t, h2)
	h2.Reboot()
	h2.StartAgent()
	t.Log(awaitAnswer(t, client(), siteURL, "hello"))

	t.Log("the last route goes")
	h1.StartAgent()
	waittest.For(t, "a leader", func() error { return h1.Get("/v1/hosts", new([]api.Host)) })
	h1.Must("delete", "web", "--yes")
	awaitNoIngress(t, h1)
	awaitNoIngress(t, h2)
}

// awaitAdopted waits until a restarted agent runs its copy, and reports a ready ingress.
func awaitAdopted(t *testing.T, h *rig.Host) {
	waittest.For(t, "the adoption", func() error {
		if !strings.Contains(h.Log(), "msg=adopt") {
			return errors.New("no copy is adopted")
		}
		return ingressIs(h, h.Name, true, "")
	})
}

// ingressIs asks the host at for the state of the ingress of another.
func ingressIs(at *rig.Host, name string, ready bool, why string) error {
	var hosts []api.Host
	if err := at.Get("/v1/hosts", &hosts); err != nil {
		return err
	}
	h := hosts[slices.IndexFunc(hosts, func(h api.Host) bool { return h.Name == name })]
	if h.Ingress == nil || h.Ingress.Ready != ready || !strings.Contains(h.Ingress.Why, why) ||
		!strings.Contains(h.Note, why) || why == "" && h.Ingress.Why != "" {
		text, _ := json.Marshal(h)
		return errors.New(string(text))
	}
	return nil
}

func awaitNoIngress(t *testing.T, h *rig.Host) {
	t.Helper()
	waittest.For(t, "the end of the ingress of "+h.Name, func() error {
		left, _ := filepath.Glob(h.DataDir() + "/*/_ingress")
		for _, dir := range append(certificateDirs(h), h.DataDir()+"/ingress") {
			if _, err := os.Stat(dir); err == nil {
				left = append(left, dir)
			}
		}
		if pids := ingressPids(h); len(left) > 0 || len(pids) > 0 {
			return fmt.Errorf("left are %v and %v", pids, left)
		}
		return nil
	})
}

func certificateDirs(h *rig.Host) (dirs []string) {
	for _, root := range secretfiles.CandidateSecretDirs(h.DataDir(), false) {
		dirs = append(dirs, root+"/_ingress")
	}
	return dirs
}

func clearTmpfs(t *testing.T, h *rig.Host) {
	if err := secretfiles.RemoveAll(h.DataDir()); err != nil {
		t.Fatal(err)
	}
}

func TestIngressWaitsForTakenPortsAndRunsOnlyOnItsHosts(t *testing.T) {
	t.Parallel()
	h1, h2 := leaderAndAgent(t, "--services=forward")
	await := func(name string, ready bool, why string) {
		t.Helper()
		waittest.For(t, "the state of the ingress", func() error { return ingressIs(h1, name, ready, why) })
	}
	occupy := func(port int) (free func() error, why string) {
		l, err := rig.ListenIn(h2.Netns(), "tcp", fmt.Sprint(":", port))
		if err != nil {
			t.Fatal(err)
		}
		return l.Close, fmt.Sprintf("process %d (%q) has port %d", os.Getpid(), filepath.Base(os.Args[0]), port)
	}
	free, why := occupy(443)
	h1.Must("apply", h1.File("web.hcl", webApp(t, "web", "hello", route("web.test", "off")+`place { host = "h1" }`)))
	await("h1", true, "")
	await("h2", false, why)
	free()
	await("h2", true, "")
	client := browser(h1, h2.Addr, nil)
	awaitAnswer(t, client, "http://web.test/", "hello")

	t.Log("a new port that is taken leaves the old ones open")
	free, why = occupy(8080)
	h1.Must("apply", h1.File("ingress.hcl", "ingress { http_port = 8080 }"))
	await("h2", false, why)
	awaitAnswer(t, client, "http://web.test/", "hello")
	free()
	awaitAnswer(t, client, "http://web.test:8080/", "hello")

	t.Log("h1 is no ingress host, and h2 leaves")
	h1.Must("apply", h1.File("ingress.hcl", "ingress {\nhttp_port = 8080\nhosts = [\"h2\"]\n}"))
	awaitNoIngress(t, h1)
	awaitAnswer(t, client, "http://web.test:8080/", "hello")
	h2.Must("leave", "--yes")
	awaitNoIngress(t, h2)
}

func TestIngressReachesACopyInItsOwnNetworkNamespace(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	h1, h2 := leaderAndAgent(t)
	h1.Must("apply", h1.File("own.hcl", fmt.Sprintf(`app "own" {
  run {
    image   = %q
    network = "own"
  }
  port "http" { static = 9090 }
  place { host = "h2" }
  update { healthy_for = "100ms" }
  %s
}`, image, route("own.test", "off"))))
	for _, h := range []*rig.Host{h1, h2} {
		awaitAnswer(t, browser(h1, h.Addr, nil), "http://own.test/health", "")
	}
	h1.Must("remove", "h2", "--force", "--yes")
	awaitNoIngress(t, h2)
}
