//go:build linux

package peers

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const (
	hostCount = 3
	dataDisk  = "/var/lib"      // holds the state and the images of every system
	patience  = 4 * time.Minute // bounds a step that hangs
)

// cluster is three Debian hosts and a client, on a switch without a route out.
type cluster struct {
	b        *testing.B
	hosts    []*host
	via      *host     // runs the commands
	outside  *rig.Host // sends the requests, and has the registry
	registry string
	client   http.Client
}

type host struct {
	*nspawn.Host
	b    *testing.B
	link *rig.Host
	bare footprint // before the system starts
}

func check(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func bootCluster(b *testing.B, registry http.Handler) *cluster {
	links := rig.New(b, hostCount+1).Hosts
	c := &cluster{b: b, outside: links[hostCount], registry: net.JoinHostPort(links[hostCount].Addr, "5000")}
	c.client = http.Client{Timeout: failedAfter, Transport: &http.Transport{DialContext: c.outside.Dial, DisableKeepAlives: true}}
	listener, err := rig.ListenIn(c.outside.Netns(), "tcp", c.registry)
	check(b, err)
	server := http.Server{Handler: registry}
	go server.Serve(listener)
	b.Cleanup(func() { server.Close() })
	for _, link := range links[:hostCount] {
		h := &host{b: b, link: link, Host: nspawn.Boot(b, nspawn.Options{
			Engine: true, Packages: []string{"docker.io"}, Netns: filepath.Base(link.Netns()), Disk: dataDisk, FileSystem: "ext4",
		})}
		b.Cleanup(h.end)
		// No name server listens there. Without an entry, dockerd falls back to public ones.
		h.write("/etc/resolv.conf", "nameserver "+c.outside.Addr+"\n")
		h.write("/etc/hosts", fmt.Sprintf("127.0.0.1 localhost\n%s %s\n", link.Addr, h.Name))
		c.hosts = append(c.hosts, h)
	}
	c.via = c.hosts[0]
	return c
}

func (c *cluster) image(t tag) string { return c.registry + "/app:" + string(t) }

// get returns the body of a host's answer to the client, or "" after a failure.
func (c *cluster) get(h *host, port int, path string) string {
	resp, err := c.client.Get(fmt.Sprintf("http://%s:%d%s", h.link.Addr, port, path))
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return ""
	}
	return string(body)
}

// await is poll for a condition that the later steps need.
func (c *cluster) await(what string, cond func() bool) {
	c.b.Helper()
	if !poll(patience, cond) {
		c.b.Fatalf("%s: not within %s", what, patience)
	}
}

// poll reports whether cond holds within a limit. It asks less often than waittest, because each
// question costs the measured system CPU time.
func poll(limit time.Duration, cond func() bool) bool {
	for begun := time.Now(); !cond(); {
		waited := time.Since(begun)
		if waited > limit {
			return false
		}
		time.Sleep(min(20*time.Millisecond+waited/20, 200*time.Millisecond))
	}
	return true
}

// resetNetwork gives a host that is off a new network namespace, without the links, rules and
// flows of its last boot. The client holds the host's link meanwhile.
func (c *cluster) resetNetwork(h *host) {
	h.link.IP("link", "set", "eth0", "netns", filepath.Base(c.outside.Netns()), "name", "spare")
	check(c.b, tiertest.Run("/", "sh", "-ec", `ip netns del "$0"; ip netns add "$0"`, h.Netns))
	c.outside.IP("link", "set", "spare", "netns", h.Netns, "name", "eth0")
	h.link.IP("addr", "add", h.link.Addr+"/24", "dev", "eth0")
	h.link.IP("link", "set", "lo", "up")
	h.link.Reboot()
}

// crash takes the link first, so that no other host sees a connection close.
func (h *host) crash() error {
	if err := tiertest.Run("/", "ip", "-n", h.Netns, "link", "set", "eth0", "down"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return h.Crash(ctx)
}

// end saves the time of a shutdown.
func (h *host) end() {
	if h.Off() {
		return
	}
	if h.b.Failed() {
		h.b.Logf("%s logged:\n%s", h.Name, h.sh("journalctl --no-pager --no-hostname -n 30"))
	}
	check(h.b, h.crash())
}

func (h *host) sh(format string, args ...any) string {
	h.b.Helper()
	return strings.TrimSpace(h.MustRun(h.b, "sh", "-ec", fmt.Sprintf(format, args...)))
}

func (h *host) write(path, content string) {
	check(h.b, os.MkdirAll(filepath.Dir(h.Path(path)), 0o755))
	check(h.b, os.WriteFile(h.Path(path), []byte(content), 0o644))
}

// outcome is the end of a command.
type outcome struct {
	out       string
	wall, cpu time.Duration
	err       error
}

func (h *host) try(argv ...string) outcome {
	ctx, cancel := context.WithTimeout(h.b.Context(), patience)
	defer cancel()
	var stderr strings.Builder
	cmd, begun := h.Command(ctx, argv...), time.Now()
	cmd.Stderr, cmd.WaitDelay = &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		return outcome{out: string(out), err: fmt.Errorf("run %v on %s: %w\n%s%s", argv, h.Name, err, out, &stderr)}
	}
	return outcome{out: string(out), wall: time.Since(begun), cpu: cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()}
}
