// Package subscribers tests the events as a subscriber outside of the mesh gets them: with stock
// nats.go and the nats tool, in a network namespace that runs no agent.
package subscribers

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// New makes n hosts without agents, and one more that stays outside: it is not in Hosts, so
// Partition leaves its links alone.
func New(t testing.TB, n int) (r *rig.Rig, outside *rig.Host) {
	t.Helper()
	r = rig.New(t, n+1)
	outside, r.Hosts = r.Hosts[n], r.Hosts[:n:n]
	t.Cleanup(func() { r.Hosts = append(r.Hosts, outside) }) // for the rig's own cleanup
	return r, outside
}

// AwaitServers waits until each host knows n NATS servers.
func AwaitServers(t testing.TB, hosts []*rig.Host, n int) {
	t.Helper()
	waittest.For(t, "NATS servers", func() error {
		for _, h := range hosts {
			var info api.NATS
			if err := h.Get("/v1/nats", &info); err != nil || len(info.URLs) != 1+n { // and its loopback port
				return fmt.Errorf("%s knows %v: %w", h.Name, info.URLs, err)
			}
		}
		return nil
	})
}

// Tool returns the directory of the nats tool. It skips the test where that is not installed.
func Tool(t testing.TB) string {
	t.Helper()
	tiertest.Slow(t, "runs the nats tool")
	for _, name := range []string{filepath.Join(tiertest.Root(t), "bin/nats/nats"), "nats"} {
		if path, err := exec.LookPath(name); err == nil {
			return filepath.Dir(path)
		}
	}
	t.Skip("needs the nats tool: make deps installs it")
	return ""
}

// User has a shell on a machine of the rig.
type User struct {
	Host    *rig.Host
	TokenID string // of an operator

	t      testing.TB
	home   string
	path   string // PATH
	addr   string // GANGLION_ADDR
	shells int
}

// Local returns a user at the socket of a host.
func Local(t testing.TB, h *rig.Host) *User {
	t.Helper()
	home, err := os.MkdirTemp(h.Dir, "ann's home ") // a printed command must quote it
	if err != nil {
		t.Fatal(err)
	}
	return &User{Host: h, t: t, home: home, path: filepath.Dir(h.Binary) + ":" + Tool(t) + ":" + os.Getenv("PATH"), addr: "unix:" + h.Socket()}
}

// Login makes a token at a host with more flags, and logs in with it from outside, at addr.
func Login(t testing.TB, outside, at *rig.Host, addr string, flags ...string) *User {
	t.Helper()
	token := strings.TrimSpace(at.Must(append([]string{"token", "create", "--role", "operator", "--can", "read"}, flags...)...))
	u := Local(t, outside)
	parts := strings.Split(token, ".")
	u.addr, u.TokenID = "https://"+net.JoinHostPort(addr, "7947"), parts[len(parts)-2]
	u.Must("ganglion login " + addr + " --token " + token)
	return u
}

func (u *User) env() []string {
	return []string{"PATH=" + u.path, "HOME=" + u.home, "XDG_CONFIG_HOME=", "GANGLION_ADDR=" + u.addr, "NO_COLOR=1"}
}

// Run runs a shell command, and returns its stdout and stderr together.
func (u *User) Run(line string) (string, error) {
	return u.Host.Run("env", append(u.env(), "sh", "-c", line)...)
}

// Must runs a shell command that has to succeed.
func (u *User) Must(line string) string {
	u.t.Helper()
	out, err := u.Run(line)
	if err != nil {
		u.t.Fatalf("on %s: %s: %v\n%s", u.Host.Name, line, err, out)
	}
	return out
}

// Start starts a shell command, and returns a function that reads its output so far.
func (u *User) Start(line string) (output func() string) {
	u.t.Helper()
	u.shells++
	log := filepath.Join(filepath.Base(u.home), fmt.Sprintf("shell%d.log", u.shells))
	u.Host.Start(u.env(), log, "sh", "-c", line)
	return func() string {
		b, _ := os.ReadFile(filepath.Join(u.Host.Dir, log))
		return string(b)
	}
}

// Files returns the certificate, the key and the CA of the login.
func (u *User) Files() (cert, key, ca string) {
	dir := filepath.Join(u.home, ".config/ganglion")
	return filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "ca.pem")
}

// Connect connects stock nats.go to the hosts with the files of the login, from the user's machine.
func (u *User) Connect(hosts []*rig.Host, more ...nats.Option) *nats.Conn {
	u.t.Helper()
	var urls []string
	for _, h := range hosts {
		urls = append(urls, "tls://"+h.Addr+":4222")
	}
	cert, key, ca := u.Files()
	opts := append([]nats.Option{nats.ClientCert(cert, key), nats.RootCAs(ca), nats.MaxReconnects(-1), nats.SetCustomDialer(dialer{u.Host})}, more...)
	var nc *nats.Conn
	waittest.For(u.t, "connect to NATS", func() (err error) {
		nc, err = nats.Connect(strings.Join(urls, ","), opts...)
		return err
	})
	u.t.Cleanup(nc.Close)
	return nc
}

type dialer struct{ from *rig.Host }

func (d dialer) Dial(network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), nats.DefaultTimeout)
	defer cancel()
	return d.from.Dial(ctx, network, addr)
}

// Heard counts events by their id. The zero value is empty, and it is safe for concurrent use.
type Heard struct {
	mu    sync.Mutex
	times map[string]int
}

// Subscribe returns the events that a connection gets on a subject from now on.
func Subscribe(t testing.TB, nc *nats.Conn, subject string) *Heard {
	t.Helper()
	h := &Heard{}
	if _, err := nc.Subscribe(subject, func(m *nats.Msg) { h.Add(m.Data) }); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "subscribe", nc.Flush)
	return h
}

// Add counts one event.
func (h *Heard) Add(event []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.times == nil {
		h.times = map[string]int{}
	}
	h.times[idOf(event)]++
}

// Lacks returns an error if one of the events, which Recorded has returned, was not heard.
func (h *Heard) Lacks(events map[string]string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, event := range events {
		if h.times[id] == 0 {
			return fmt.Errorf("not heard: %s", event)
		}
	}
	return nil
}

// Recorded returns the events in the recorders of all hosts, by their id.
func Recorded(h *rig.Host) map[string]string {
	events := map[string]string{}
	for line := range strings.Lines(h.Must("events", "--since", "1h", "-o", "json")) {
		events[idOf([]byte(line))] = line
	}
	return events
}

func idOf(event []byte) string {
	var e struct{ ID string }
	json.Unmarshal(event, &e)
	return e.ID
}
