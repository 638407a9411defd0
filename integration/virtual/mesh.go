// Package virtual runs whole meshes of real agents in one process and in virtual time. Real
// Raft, serf, TLS and HTTP/2 run over an in-memory network, on hosts that can be killed,
// switched off and partitioned. Use it to test promises about several hosts when thousands of
// runs matter more than a real kernel. For a real kernel, see package rig.
//
// A test describes its mesh with a Config and gets a Mesh inside a
// testing/synctest bubble:
//
//	virtual.Run(t, virtual.Config{Hosts: 5, Seed: seed}, func(t *testing.T, m *virtual.Mesh) {
//		m.Form()
//		m.Apply(virtual.App("web", 10))
//		m.AwaitReady(30*time.Second, "web", 10)
//		m.Leader().Kill()
//		...
//	})
//
// When the test returns, Run checks the invariants of every history: no older assignments
// (S3), no duplicate copies beyond the disruption budget (S5), and agent neutrality (S10).
//
// Time passes only when every goroutine waits, so a slow machine changes
// nothing; how goroutines interleave is Go's choice, so a seed gives the same
// faults at the same times, not the same run. Assert bounds.
package virtual

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// maxHosts bounds a mesh. Every host holds all members, so memory grows with the square.
const maxHosts = 5000

// Config of a mesh.
type Config struct {
	Hosts   int    // 1 to maxHosts
	Seed    uint64 // seeds the network's randomness
	Latency time.Duration
	Labels  map[string]map[string]string // by host
	// Settle is how long after a fault a copy may still run twice on the affected hosts. Time in
	// which no leader reaches them does not count. Default 30 s.
	Settle time.Duration
	Lease  state.Timers // of singletons; default state.DefaultTimers
	Surge  int          // copies that an app may have beside its count at any time (S5)

	// Uncounted skips the checks of copies (S5, S10), for a test that changes apps through a client of its own.
	Uncounted bool
	WatchDisk bool // agents notice a full disk

	HostBlocks int // the first so many of Hosts take host blocks; see Host.Restarts

	Workers int // the last so many of Hosts join as workers

	CertificateLife time.Duration // of hosts; default 90 days

	HostPaths map[string][]string // by host

	ReflexAddresses map[string]string // of all hosts

	// Live holds the highest count of each app that a live program declares (S5).
	Live map[string]int
	// RunProgram, Sample, Traffic and Inspect are the seams.Seams of a host; each may be nil.
	RunProgram func(host string, program, view []byte) ([]byte, error)
	Sample     func(host string, req peerapi.SampleRequest) peerapi.Samples
	Traffic    func(host string, table proxy.Table) []proxy.Traffic
	Inspect    func(host string, req peerapi.InspectRequest) peerapi.Inspection
	// Routes, Requests and DialCopy are such seams too. Without DialCopy, each port of a copy accepts connections.
	Routes   func(host string, table proxy.Table)
	Requests func(host, app string) proxy.Records
	DialCopy func(ctx context.Context, host, port string) (net.Conn, error)
	// Maintain gets the orders to reboot or upgrade a host. Without it, no host consents to them.
	Maintain func(host string, order state.MaintenanceOrder) error
	// Program replaces the command of each copy, for apps that name real programs. It may be nil.
	Program func(command []string) []string
	// Entrypoint returns the command of a copy that leaves it to its image. It may be nil.
	Entrypoint func(workload.Spec) []string
	// Command runs a command beside a copy, such as that of a dump. dir is the copy's directory. If it is nil, the hosts
	// cannot run commands.
	Command func(dir string, id workload.CopyID, c workload.Command) error
	// Fault is the seams.Seams.Fault of all hosts. It is also called with "start" and the
	// workload.Spec before a driver starts a copy, and with "check" before it runs a check.
	Fault func(part string, input any)
}

func (c *Config) validate() error {
	if c.Hosts < 1 || c.Hosts > maxHosts {
		return fmt.Errorf("configure mesh: %d hosts, want 1 to %d", c.Hosts, maxHosts)
	}
	if c.Latency < 0 || c.Settle < 0 {
		return errors.New("configure mesh: a duration is negative")
	}
	if c.Latency == 0 {
		c.Latency = time.Millisecond
	}
	if c.Settle == 0 {
		c.Settle = 30 * time.Second
	}
	return nil
}

// Mesh is a set of hosts on one network. Its methods belong to the goroutine of
// the test.
type Mesh struct {
	webhooks int // that were started

	Hosts []*Host
	Net   *Network

	t         *testing.T
	cfg       Config
	ledger    *ledger
	segment   segment
	freshness *freshness
	log       *logbook
	token     string
}

// Run creates a mesh of hosts that are switched off, and calls f in a bubble. f must use the t
// that it receives, not the caller's. Run then stops all agents, lets virtual time run out and
// checks the invariants.
func Run(t *testing.T, cfg Config, f func(t *testing.T, m *Mesh)) {
	t.Helper()
	if err := cfg.validate(); err != nil {
		t.Fatal(err)
	}
	dir := tempDir(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t, cfg, dir)
		defer func() { // also runs after t.Fatal
			m.end()
			m.check()
			if t.Failed() {
				t.Logf("seed %d; the agents' last words:\n%s", cfg.Seed, m.log)
			}
		}()
		f(t, m)
	})
}

// minFreeMemory is the free space that /dev/shm needs for all meshes that run at a time. Each voter
// reserves 16 MiB, and a container has only 64 MiB there by default.
const minFreeMemory = 2 << 30

// tempDir returns a directory in memory if possible. The agents flush often, and disk speed is
// not under test.
func tempDir(t *testing.T) string {
	base := "/dev/shm"
	var fs syscall.Statfs_t
	if err := syscall.Statfs(base, &fs); err != nil || fs.Bavail*uint64(fs.Bsize) < minFreeMemory {
		base = ""
	}
	dir, err := os.MkdirTemp(base, "virtual-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func newMesh(t *testing.T, cfg Config, dir string) *Mesh {
	m := &Mesh{
		t: t, cfg: cfg, Net: newNetwork(cfg.Seed, cfg.Latency),
		ledger: newLedger(), freshness: newFreshness(), log: newLogbook(),
	}
	for i := 1; i <= cfg.Hosts; i++ {
		name := hostName(i)
		m.Hosts = append(m.Hosts, &Host{
			Name: name, Addr: addrOf(i), mesh: m, dir: filepath.Join(dir, name), labels: cfg.Labels[name],
		})
	}
	return m
}

// end stops all agents and waits for the goroutines that memberlist leaves behind.
func (m *Mesh) end() {
	m.Net.Cut(nil)
	for _, h := range m.Hosts {
		if h.Up() {
			h.CloseIdle()
			h.life.ask()
		}
	}
	patience := time.After(time.Minute)
	for _, h := range m.Hosts {
		if h.life == nil {
			continue
		}
		select {
		case <-h.life.done:
		case <-patience:
			m.log.stacks()
			fmt.Fprintln(os.Stderr, m.log) // synctest is about to end the process
			m.t.Fatalf("the agent of %s does not end", h.Name)
		}
	}
	Sleep(time.Minute)
}

// check verifies the invariants of every history.
func (m *Mesh) check() {
	for _, twice := range m.segment.conflicts() {
		m.t.Errorf("one host with an address (S4): %s", twice)
	}
	m.t.Helper()
	h := m.History()
	if m.cfg.Uncounted {
		h = History{}
	}
	for what, found := range map[string][]string{
		"S3, an older slice":             m.freshness.problems(),
		"S5, a copy twice":               h.Doubled(m.cfg.Settle),
		"S5, too many copies":            h.Excess(m.cfg.Settle),
		"S10, a process without a cause": h.Unneutral(),
	} {
		for i, problem := range found {
			if i == 5 {
				m.t.Errorf("%s: and %d more", what, len(found)-i)
				break
			}
			m.t.Errorf("%s: %s", what, problem)
		}
	}
}

// Sleep lets virtual time pass. It is only for bubbles.
func Sleep(d time.Duration) { time.Sleep(d) } //nolint:forbidigo // virtual

// History returns all that has happened so far.
func (m *Mesh) History() History {
	h := m.ledger.history()
	h.Surge = m.cfg.Surge
	return h
}

// Note adds a line to the agents' log, which a failed test shows.
func (m *Mesh) Note(line string) { m.log.note(line) }

// Elections returns the number of terms in which hosts have accepted assignments.
func (m *Mesh) Elections() int { return m.freshness.elections() }

// Lie makes voters answer the next n reads of assignments, counted over the whole mesh, with
// assignments older than those that the host has accepted.
func (m *Mesh) Lie(n int) { m.freshness.lie(n) }

// Lied returns the number of stale answers so far.
func (m *Mesh) Lied() int { return m.freshness.told() }

// Host returns a host by name.
func (m *Mesh) Host(name string) *Host {
	m.t.Helper()
	for _, h := range m.Hosts {
		if h.Name == name {
			return h
		}
	}
	m.t.Fatalf("no host %q", name)
	return nil
}

// Up returns the hosts whose agents run.
func (m *Mesh) Up() []*Host {
	var out []*Host
	for _, h := range m.Hosts {
		if h.Up() {
			out = append(out, h)
		}
	}
	return out
}

// Form starts all hosts, makes one mesh of them and waits until each sees all
// and there are as many voters as there should be.
func (m *Mesh) Form() {
	m.t.Helper()
	m.Found()
	for _, h := range m.Hosts[1:] {
		m.Join(h)
	}
	m.AwaitMembers(30*time.Second, len(m.Hosts))
	m.AwaitVoters(60*time.Second, targetVoters(len(m.Hosts)-m.cfg.Workers))
}

func targetVoters(hosts int) int {
	switch {
	case hosts < 3:
		return 1
	case hosts < 7:
		return 3
	}
	return 5
}

// Found starts the first host and makes a mesh of it.
func (m *Mesh) Found() {
	for app, most := range m.cfg.Live {
		m.ledger.want(app, most)
	}
	m.t.Helper()
	m.Hosts[0].Start()
	var r api.InitResponse
	if err := m.Hosts[0].Post(m.t.Context(), "/v1/init", nil, api.InitRequest{Name: "virtual"}, &r); err != nil {
		m.t.Fatalf("found mesh: %v", err)
	}
	m.token = r.Token
}

// Join starts a host and makes it a member, through the first one that is up.
func (m *Mesh) Join(h *Host) {
	m.t.Helper()
	seed := m.Up()[0].Addr
	h.Start()
	req := api.JoinRequest{Seeds: []string{seed}, Token: m.token}
	if h.Worker() {
		var made api.Token
		if err := m.Up()[0].Post(m.t.Context(), "/v1/tokens", nil, api.TokenRequest{Role: "worker"}, &made); err != nil {
			m.t.Fatalf("make a token for %s: %v", h.Name, err)
		}
		req.Token = made.Token
	}
	if err := h.Post(m.t.Context(), "/v1/join", nil, req, nil); err != nil {
		m.t.Fatalf("join %s: %v", h.Name, err)
	}
}

// Await polls until cond succeeds, for at most within, and returns how long that took. On
// timeout it fails the test with the label what and the last error. A write in cond fails the test.
func (m *Mesh) Await(within time.Duration, what string, cond func(ctx context.Context) error) time.Duration {
	m.t.Helper()
	took, err := m.TryAwait(within, cond)
	if err != nil {
		m.log.stacks()
		m.t.Fatalf("%s: not within %s: %v", what, within, err)
	}
	return took
}

// TryAwait is like Await, but returns the error instead of failing the test.
func (m *Mesh) TryAwait(within time.Duration, cond func(ctx context.Context) error) (time.Duration, error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(m.t.Context(), within)
	defer cancel()
	var last error
	for {
		err := cond(ctx)
		if err == nil {
			return time.Since(begun), nil
		}
		if last == nil || ctx.Err() == nil { // keep the error from before the timeout
			last = err
		}
		select {
		case <-ctx.Done():
			return time.Since(begun), last
		case <-time.After(pollEvery):
		}
	}
}

// pollEvery is the polling interval, and so the resolution, of Await.
const pollEvery = 50 * time.Millisecond
