// Package seams lists the parts of an agent that tests replace. They are the hidden field of agent.Config; see package
// hidden.
package seams

import (
	"cmp"
	"context"
	"net"
	"runtime"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/network/floating"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Seams are the parts that tests of whole meshes replace. All are unset in production.
type Seams struct {
	Network Network          // replaces TCP for listening on and dialling mesh ports
	Gossip  gossip.Transport // replaces the network transport of gossip
	Driver  workload.Driver
	Local   net.Listener                // replaces the Unix socket of the local API; the agent closes it
	Accept  func(state.HostAssignments) // called with all accepted assignments, in order, before they are applied
	// Serve simulates a voter that serves wrong assignments. If it returns true, the voter at once sends the returned
	// assignments to the given host.
	Serve func(host string) (state.HostAssignments, bool)
	Lead  func(leads bool) // called when this host gains or loses leadership
	// BootClock returns the kernel's boot id and the uptime, including suspension.
	BootClock func() (boot string, up time.Duration)
	// Interfaces fakes the kernel calls that add floating IP addresses to network interfaces and remove them.
	Interfaces floating.Kernel
	// HostStops reports whether the host is shutting down. If it is nil, the agent asks PID 1.
	HostStops func() bool
	// AgentStops reports whether the agent is being stopped rather than restarted. If it is nil, the agent asks PID 1.
	AgentStops func() bool
	NoNATS     bool // no embedded server and no publisher
	// NoWatch polls files instead of watching them, and turns the disk watch off. Tests in virtual time need this, because
	// their clock stands still while a goroutine waits for the kernel.
	NoWatch bool
	// WatchDisk keeps the disk watch on in spite of NoWatch.
	WatchDisk bool
	// Disk is called before each disk health check. A test can block in it to simulate a hung disk, or return a write error.
	Disk     func() error
	Fstab    string // in place of /etc/fstab
	Hostname string // in place of the kernel's hostname
	Arch     string // in place of the architecture of a host with Driver
	// Level simulates an earlier release: the agent announces this level, founds a mesh at it, and has no floor.
	Level uint
	// RunProgram replaces the sandbox that runs live programs, which are user programs that compute declarations. It
	// receives the bytes of the executable and the program's input.
	RunProgram func(program, view []byte) (output []byte, err error)
	// CertificateLife is the validity period of the host certificates that this host signs; default 90 days.
	CertificateLife time.Duration
	// ClockError simulates a wrong wall clock. The offset applies to the time in this host's reports and to certificate
	// validation.
	ClockError time.Duration
	// Fault is called before a part of the agent works on an input. A test panics in it.
	Fault func(part string, input any)
	// Sample fakes the measurements that live programs take as input: app metrics, CPU, memory and senses.
	Sample func(peerapi.SampleRequest) peerapi.Samples
	// Inspect fakes the answers about the users, programs and directories of the host.
	Inspect func(peerapi.InspectRequest) peerapi.Inspection
	// Traffic returns simulated request counts of the ingress for the host's routing table. It is for tests that set Network
	// or Driver, in which no ingress process runs.
	Traffic func(proxy.Table) []proxy.Traffic
	// Requests returns the requests to an app that the ingress has stored. It is for the same tests as Traffic.
	Requests func(app string) proxy.Records
	// Routes is called with each new routing table of the ingress. It is for the same tests as Traffic.
	Routes func(proxy.Table)
	// DialCopy replaces TCP for the checks of copies, and for the probes of their routed ports.
	DialCopy func(ctx context.Context, port string) (net.Conn, error)
	// Reboot and Upgrade replace systemd and the package manager in a maintenance.
	Reboot, Upgrade MaintenanceFunc
	// Lease holds the lease timers of singletons; default state.DefaultTimers.
	Lease state.Timers
}

// FstabPath returns the file that lists the host's mounts.
func (s *Seams) FstabPath() string { return cmp.Or(s.Fstab, "/etc/fstab") }

// Architecture returns the host's architecture, as Go names it.
func (s *Seams) Architecture() string { return cmp.Or(s.Arch, runtime.GOARCH) }

// Release returns the levels that the agent supports.
func (s *Seams) Release() state.SupportedFeatures {
	release := state.ThisRelease()
	if s.Level != 0 {
		release.Level, release.Floor = s.Level, 0
	}
	return release
}

// CertificateLifetime returns the validity period of the host certificates that this host signs.
func (s *Seams) CertificateLifetime() time.Duration { return cmp.Or(s.CertificateLife, trust.HostLife) }

// Now returns the time on this host's wall clock.
func (s *Seams) Now() time.Time { return time.Now().Add(s.ClockError) }

// Network is how the mesh port is opened and reached. Tests replace it to run
// whole meshes in virtual time.
type Network interface {
	// Listen opens a TCP address of this host; port 0 is any free one.
	Listen(addr string) (net.Listener, error)
	// Dial connects to the mesh port of another host.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// MaintenanceFunc reboots or upgrades this host when its turn comes in "ganglion reboot" or "ganglion upgrade". It returns
// nil once the work has started. An error fails the whole operation. Each run of the agent calls it at most once per
// instruction, so a restarted agent repeats a pending instruction. If the upgrade was rolled back, the repeated call returns
// the reason.
type MaintenanceFunc func(context.Context, state.MaintenanceOrder) error
