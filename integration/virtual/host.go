package virtual

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/seams"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

const (
	gossipPort = 7946
	meshPort   = 7947
)

// Host is a machine of the mesh: a disk, running copies, and an agent while one
// runs. Its methods belong to the goroutine of the test.
type Host struct {
	Name         string
	Addr         string
	ClockError   time.Duration // of its wall clock, from the next start on
	Version      string        // of its agent, from the next start on
	*wire.Client               // of its agent; replaced at each start

	mesh    *Mesh
	removed bool   // the test removes it, so its agent ends by itself
	voter   string // as configured, from the next start on
	called  string // name in the configuration of its agent, if it is another
	dir     string
	labels  map[string]string
	seeds   []string // configured, from the next start on
	token   string   // the file with the token for those seeds; empty: none
	boot    int
	disk    disk
	kernel  *workloadtest.Host // since the last boot; nil while switched off
	links   *interfaces        // of that kernel
	life    *life              // the current or last run of its agent

	// These apply from the next start on.
	hostname       string // if it is set, the configuration has a name only if called is set
	arch           string
	level          uint // of an earlier release that its agent simulates; 0: this release
	init           bool // configured
	awaitsOperator bool // its agent has left a mesh since the last boot
}

// life is one run of an agent.
type life struct {
	cancel context.CancelFunc
	driver *lifeDriver
	done   chan struct{} // closed when it has ended
	stops  atomic.Bool   // the host shuts down
	stays  atomic.Bool   // the agent is stopped, and stays so
	asked  bool          // the agent was asked to stop
	mu     sync.Mutex

	restarts atomic.Bool // it has ended for its host blocks
	left     atomic.Bool // it has ended because the host has left its mesh

	silence gossip.Transport // at the address of a host that is off
}

// ask cancels the run and reports whether this is the first such call.
func (l *life) ask() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := !l.asked
	l.asked = true
	l.cancel()
	return first
}

// Up reports whether the host runs an agent that was not asked to stop.
func (h *Host) Up() bool {
	if h.life == nil {
		return false
	}
	h.life.mu.Lock()
	defer h.life.mu.Unlock()
	return !h.life.asked
}

// Restarts reports whether the agent has ended for its host blocks. The test then has to start it.
func (h *Host) Restarts() bool { return h.On() && h.life.restarts.Load() }

// On reports whether the host is switched on.
func (h *Host) On() bool { return h.kernel != nil }

// Kernel returns the fake kernel that runs the copies, for fault injection. It returns nil
// while the host is switched off.
func (h *Host) Kernel() *workloadtest.Host { return h.kernel }

// Start starts the agent, and switches the host on if it is off. It first waits for the
// goroutines of a killed agent.
func (h *Host) Start() {
	t := h.mesh.t
	t.Helper()
	if h.Up() {
		t.Fatalf("start %s: its agent runs", h.Name)
	}
	h.rest()
	if h.kernel == nil {
		h.switchOn()
	}

	h.mesh.Net.setPower(h.Name, powerOn)
	local, err := h.mesh.Net.listen(h.Name, "local/"+h.Name, &net.UnixAddr{Net: "unix", Name: h.Name})
	if err != nil {
		t.Fatalf("start %s: %v", h.Name, err)
	}

	l := &life{driver: newLifeDriver(h.kernel, h.CopyDir("")), done: make(chan struct{})}
	l.driver.program, l.driver.fault, l.driver.memory = h.mesh.cfg.Program, h.mesh.cfg.Fault, filepath.Join(h.dir, "run")
	l.driver.entrypoint = h.mesh.cfg.Entrypoint
	l.driver.disk = &h.disk

	cfg := h.config(l, local)
	if _, err := os.Stat(filepath.Join(h.dataDir(), "duplicate.json")); err == nil {
		hidden.In(&cfg).Gossip.Shutdown() //nolint:errcheck // a machine that gave way has no gossip port
	}
	a, err := agent.New(cfg)
	if err != nil {
		t.Fatalf("start %s: %v", h.Name, err)
	}

	var ctx context.Context
	ctx, l.cancel = context.WithCancel(context.Background())
	h.life = l
	go func() {
		defer close(l.done)
		err := a.Run(ctx)
		l.left.Store(errors.Is(err, agent.ErrLeft))
		if h.mesh.Net.isOff(h.Name) { // the address drops packets instead of refusing them
			l.silence = h.transport()
		}
		if errors.Is(err, agent.ErrIdentity) && l.ask() {
			return // Renewed waits for it
		}
		if errors.Is(err, agent.ErrSettings) {
			l.restarts.Store(l.ask())
			return
		}
		if early := l.ask(); early && !h.removed || err != nil && !errors.Is(err, agent.ErrLeft) {
			t.Errorf("%s: agent of %s ended: %v", h.mesh.ledger.now(), h.Name, err)
		}
	}()

	<-a.Ready()
	h.Client = h.client()
	h.mesh.ledger.over(func(t Trouble) bool {
		return t.A == h.Name && t.B == "" && t.What != diskFault && t.What != noInbound && t.What != smallMTU
	})
}

// Worker reports whether the host joins as a worker.
func (h *Host) Worker() bool {
	return slices.Index(h.mesh.Hosts, h) >= h.mesh.cfg.Hosts-h.mesh.cfg.Workers && h.mesh.cfg.Workers > 0
}

// MayLeave allows the host's agent to end by itself, as it does when the host leaves its mesh.
func (h *Host) MayLeave() { h.removed = true }

// Disk returns the directory with all files of the host.
func (h *Host) Disk() string { return h.dir }

// AwaitEnd waits until a killed agent no longer writes to the disk.
func (h *Host) AwaitEnd() { <-h.life.done }

// dataDir is the data directory of the host's agent.
func (h *Host) dataDir() string { return filepath.Join(h.dir, "data") }

// CopyDir returns the directory of a copy such as "db/0". Tests write there in the program's place.
func (h *Host) CopyDir(id string) string { return filepath.Join(h.dataDir(), "apps", id) }

// ScratchDir returns the directory that stands for the root of a copy of an image. It exists from the copy's start, and holds
// what the copy writes outside of its volumes.
func (h *Host) ScratchDir(id workload.CopyID) string {
	return filepath.Join(scratch.Open(h.dataDir()).Dir(id), scratch.Upper)
}

// rest waits until the last agent has ended completely.
func (h *Host) rest() {
	if h.life == nil {
		return
	}
	<-h.life.done
	if h.life.silence != nil {
		h.life.silence.Shutdown() //nolint:errcheck // it never fails
	}
}

// movesVoter keeps every test in which a host changes its address from the race detector.
const movesVoter = "may move a voter, which races inside hashicorp/raft"

// Move gives a host that is switched off another address, and its agent seeds.
func (h *Host) Move(addr string, seeds ...string) {
	tiertest.Slow(h.mesh.t, movesVoter)
	h.rest()
	h.Addr, h.seeds = addr, seeds
}

// Clone returns a new machine, switched off, with a copy of h's disk. The agent of h must not
// run. The clone has its own Name in tests, but its agent has the identity of h.
func (h *Host) Clone() *Host {
	t := h.mesh.t
	t.Helper()
	tiertest.Slow(t, movesVoter)
	if h.Up() {
		t.Fatalf("clone %s: its agent runs", h.Name)
	}
	h.rest()
	i := len(h.mesh.Hosts) + 1
	c := &Host{
		Name: hostName(i), Addr: addrOf(i), mesh: h.mesh, called: cmp.Or(h.called, h.Name),
		labels: h.labels, dir: filepath.Join(filepath.Dir(h.dir), hostName(i)),
	}
	if err := os.CopyFS(c.dir, os.DirFS(h.dir)); err != nil {
		t.Fatalf("clone %s: %v", h.Name, err)
	}
	if err := os.Chmod(filepath.Join(c.dir, "data", "identity", "identity.json"), 0o600); err != nil { // CopyFS keeps no modes
		t.Fatalf("clone %s: %v", h.Name, err)
	}
	h.mesh.Hosts = append(h.mesh.Hosts, c)
	return c
}

// Renewed waits until the agent ends because the identity of its host changed, and
// starts it again, as the command does.
func (h *Host) Renewed(within time.Duration) {
	t := h.mesh.t
	t.Helper()
	select {
	case <-h.life.done:
	case <-time.After(within):
		t.Fatalf("%s: the identity of its agent has not changed within %s", h.Name, within)
	}
	h.CloseIdle()
	h.Start()
}

func (h *Host) switchOn() {
	h.boot++
	boot := h.boot
	h.kernel = workloadtest.NewHost(h.Name)
	h.links = h.mesh.segment.plug(h)
	h.kernel.Watch(func(inst workload.Instance, exit *workload.Exit) {
		if exit == nil {
			h.mesh.ledger.began(h.Name, boot, inst)
		} else {
			h.mesh.ledger.ended(h.Name, inst.Spec.ID, ending(exit))
		}
	})
}

func ending(e *workload.Exit) string {
	if e.Signal != 0 {
		return e.Signal.String()
	}
	return "status " + strconv.Itoa(e.Code)
}

func (h *Host) config(l *life, local net.Listener) agent.Config {
	cfg := agent.Config{
		Name: cmp.Or(h.called, h.Name), DataDir: h.dataDir(), Bind: h.Addr, Advertise: h.Addr, Labels: h.labels,
		Ports: agent.Ports{Gossip: gossipPort, Mesh: meshPort, NATS: 4222, NATSCluster: 6222},
		Seeds: h.seeds, Voter: h.voter, TokenFile: h.token, Init: h.init, AwaitOperator: h.awaitsOperator,
		Version: cmp.Or(h.Version, "test"), Logger: h.mesh.log.of(h.Name), HostPaths: h.mesh.cfg.HostPaths[h.Name],
		ReflexAddresses: h.mesh.cfg.ReflexAddresses, AllowHostBlocks: slices.Index(h.mesh.Hosts, h) < h.mesh.cfg.HostBlocks,
	}
	fake := hidden.In(&cfg)
	*fake = seams.Seams{
		Network: &port{net: h.mesh.Net, host: h.Name, ip: h.Addr},
		Gossip:  h.transport(),
		Driver:  l.driver.withCommands(h.mesh.cfg.Command), Local: local, NoNATS: true, NoWatch: true, WatchDisk: h.mesh.cfg.WatchDisk,
		Accept: func(sl state.HostAssignments) {
			sl.Host = h.Name // the machine, whatever name its agent has
			h.mesh.freshness.accept(sl)
		},
		Serve:     h.mesh.freshness.serve,
		Lead:      func(leads bool) { h.mesh.ledger.leads(h.Name, leads) },
		BootClock: h.bootClock(),
		Disk:      func() error { return h.disk.write(l.done) },
		Fault:     h.mesh.cfg.Fault, HostStops: l.stops.Load, AgentStops: l.stays.Load,
		Interfaces: lifeInterfaces{h.links, l.driver.gone},

		CertificateLife: h.mesh.cfg.CertificateLife, ClockError: h.ClockError, Hostname: h.hostname, Arch: h.arch, Level: h.level, Lease: h.mesh.cfg.Lease,
	}
	if h.hostname != "" {
		cfg.Name = h.called
	}
	if run := h.mesh.cfg.RunProgram; run != nil {
		fake.RunProgram = func(program, view []byte) ([]byte, error) { return run(h.Name, program, view) }
	}
	if maintain := h.mesh.cfg.Maintain; maintain != nil {
		step := func(_ context.Context, order state.MaintenanceOrder) error { return maintain(h.Name, order) }
		cfg.AllowReboot, cfg.AllowUpgrade, fake.Reboot, fake.Upgrade = true, true, step, step
	}
	if count := h.mesh.cfg.Traffic; count != nil {
		fake.Traffic = func(t proxy.Table) []proxy.Traffic { return count(h.Name, t) }
	}
	if route := h.mesh.cfg.Routes; route != nil {
		fake.Routes = func(t proxy.Table) { route(h.Name, t) }
	}
	if stored := h.mesh.cfg.Requests; stored != nil {
		fake.Requests = func(app string) proxy.Records { return stored(h.Name, app) }
	}
	fake.DialCopy = acceptAtEachPort
	if dial := h.mesh.cfg.DialCopy; dial != nil {
		fake.DialCopy = func(ctx context.Context, port string) (net.Conn, error) { return dial(ctx, h.Name, port) }
	}
	if inspect := h.mesh.cfg.Inspect; inspect != nil {
		fake.Inspect = func(req peerapi.InspectRequest) peerapi.Inspection { return inspect(h.Name, req) }
	}
	if sample := h.mesh.cfg.Sample; sample != nil {
		fake.Sample = func(req peerapi.SampleRequest) peerapi.Samples { return sample(h.Name, req) }
	}
	return cfg
}

// acceptAtEachPort stands for programs that accept a connection at each of their ports, and close it.
func acceptAtEachPort(context.Context, string) (net.Conn, error) {
	conn, other := net.Pipe()
	return conn, other.Close()
}

// bootClock returns the boot clock of the current kernel. An agent does not outlive its
// kernel.
func (h *Host) bootClock() func() (string, time.Duration) {
	boot, kernel := fmt.Sprintf("%s-%d", h.Name, h.boot), h.kernel
	return func() (string, time.Duration) { return boot, kernel.Now() }
}

func (h *Host) transport() gossip.Transport {
	return h.mesh.Net.gossip.Transport(h.Name, net.JoinHostPort(h.Addr, strconv.Itoa(gossipPort)))
}

// Dial connects from the host to an address of the virtual network.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return (&port{net: h.mesh.Net, host: h.Name, ip: h.Addr}).Dial(ctx, addr)
}

// client returns a client that connects to the agent as local root.
func (h *Host) client() *wire.Client { return wire.New("http://agent", h.Socket(), "unix:"+h.Name) }

// Socket returns a transport to the local socket of the host's agent.
func (h *Host) Socket() http.RoundTripper {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := h.mesh.Net.connect(ctx, h.Name, "local/"+h.Name, &net.UnixAddr{Net: "unix"})
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: "unix", Err: err}
		}
		return c, nil
	}
	return writeGuard{&http.Transport{DialContext: dial, MaxIdleConnsPerHost: 8}, h.mesh.t.Errorf}
}

// Stop shuts the agent down gracefully, as an upgrade does, and waits for it.
func (h *Host) Stop() {
	h.mesh.t.Helper()
	if !h.Up() {
		return
	}
	h.mesh.ledger.trouble(h.Name, "", agentEnds)
	h.CloseIdle()
	h.life.ask()
	h.ended()
	h.mesh.ledger.trouble(h.Name, "", agentDown)
}

// StopForLong is Stop for an agent that knows that no restart follows.
func (h *Host) StopForLong() {
	h.mesh.t.Helper()
	h.life.stays.Store(true)
	h.Stop()
}

// ShutDown switches the host off in order: its agent ends first, and knows why.
func (h *Host) ShutDown() {
	h.mesh.t.Helper()
	h.life.stops.Store(true)
	h.Stop()
	h.Crash()
}

// ended waits for the agent to have ended, for a virtual half minute.
func (h *Host) ended() {
	h.mesh.t.Helper()
	select {
	case <-h.life.done:
	case <-time.After(30 * time.Second):
		h.mesh.t.Fatalf("agent of %s does not end", h.Name)
	}
	h.mesh.Net.setPower(h.Name, agentOff)
}

// Kill ends the agent at once, as SIGKILL does. The agent notifies no peer, and the copies
// keep running. All writes to the disk survive.
func (h *Host) Kill() {
	h.mesh.t.Helper()
	if h.Up() {
		h.mesh.ledger.trouble(h.Name, "", agentDown)
		h.drop(agentOff)
	}
}

// Crash switches the host off. Its agent and all copies end, and peers get no answer. Start
// boots the host again.
func (h *Host) Crash() {
	h.mesh.t.Helper()
	if !h.On() {
		return
	}
	h.mesh.ledger.trouble(h.Name, "", hostDown)
	h.mesh.ledger.died(h.Name)
	h.kernel.Watch(nil)
	h.kernel = nil
	h.mesh.segment.unplug(h.Name)
	if h.Up() {
		h.drop(powerOff)
	} else {
		h.mesh.Net.setPower(h.Name, powerOff)
	}
}

// drop cuts a living agent off from its host and from all others, and lets its
// goroutines end in the background.
func (h *Host) drop(p power) {
	l := h.life
	h.mesh.Net.setPower(h.Name, p)
	l.driver.sever()
	h.mesh.ledger.leads(h.Name, false)
	l.ask()
}

func (h *Host) String() string { return fmt.Sprintf("%s(up=%t on=%t)", h.Name, h.Up(), h.On()) }
