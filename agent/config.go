package agent

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/addresses"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/debuginfo"
	"github.com/ganglion-mesh/ganglion/agent/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/metrics"
	"github.com/ganglion-mesh/ganglion/agent/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/bootclock"
	"github.com/ganglion-mesh/ganglion/workload/output"
)

// Config is the agent's configuration: the keys of agent.hcl, and the seams
// that tests replace.
type Config struct {
	Name      string   // unique in the mesh; default: first label of the hostname
	DataDir   string   // default /var/lib/ganglion
	Socket    string   // local API; default /run/ganglion/agent.sock
	Bind      string   // default 0.0.0.0
	Advertise string   // IP by which others reach this host; default: first private address
	Init      bool     // create a mesh if DataDir has none
	MeshName  string   // of a mesh made by Init; default main
	Seeds     []string // mesh addresses to join through, with TokenFile
	TokenFile string
	Labels    map[string]string
	Voter     string // auto or never
	Ports     Ports
	HTTP      string   // IP:PORT for metrics and health; empty: off
	PortRange [2]int   // first and last dynamic port of copies; default 20000-29999
	NATS      []string // empty: embedded; else URLs of an existing NATS
	NATSCA    string   // PEM file of the authorities of an existing NATS; empty: those of the system
	NATSCreds string   // file with credentials for an existing NATS
	Driver    string   // auto, process or systemd
	Services  string   // how service addresses are provided: auto, kernel, forward or off
	DNS       string   // whether they get names: auto or off
	Firewall  string   // whether the agent opens other firewalls for own networks: auto or off
	HostRoot  string   // the directory below which /etc/hosts is written; default /
	AllowRun  bool     // whether hooks and user-defined senses may run commands on this host
	// AllowReboot and AllowUpgrade are the consent of this host to ganglion reboot and ganglion upgrade.
	AllowReboot, AllowUpgrade bool
	// AllowHostBlocks lets the mesh's host blocks set the keys that this Config leaves zero, except for
	// those in OwnKeys, which has names as in agent.hcl. Run then may return ErrSettings.
	AllowHostBlocks bool
	OwnKeys         []string
	// HostPaths are the paths at and below which copies may mount: /srv/music, or /mnt/media:ro for
	// read-only mounts.
	HostPaths []string
	// ReflexUnits are the systemd units on which reflexes may act.
	ReflexUnits []string
	// LocalRepairs are the command lines and systemd units that reflexes may use without a leader.
	LocalRepairs []string
	// ReflexAddresses maps each network in which reflexes may claim addresses to its interface:
	// 10.0.0.0/24 = eth0.
	ReflexAddresses map[string]string
	Lease           topology.Timers // of singletons; default topology.DefaultTimers

	// NATSStream keeps events in a JetStream stream, on the voters or on the servers in NATS.
	NATSStream       bool
	NATSStreamBounds events.StreamBounds

	ArtifactCache int64 // size limit of the package cache in bytes, apart from needed packages; default 10 GiB
	ArtifactRate  int64 // bytes a second at which packages are fetched; 0: unbounded

	Version string
	Built   time.Time // when the program was built: no mesh is created by a clock that shows an earlier time
	Logger  *slog.Logger
	// Collector is the command line of the process that collects the output of copies, such as the
	// ganglion binary and "collector". Default: this program, if it has called RunHelper. Without a
	// collector, copies write to files themselves, and can truncate them.
	Collector []string
	Seams     Seams

	roams   bool           // Advertise was found by the agent, and may change while it runs
	natsTLS *tls.Config    // from NATSCA
	keptLog *debuginfo.Log // the last lines of Logger
	helpers helperProgram

	declared declared
}

// Ports of the agent. Zero means any free one, chosen once and kept.
type Ports struct {
	Gossip      int `json:"gossip"`       // tcp and udp; default 7946
	Mesh        int `json:"mesh"`         // default 7947
	NATS        int `json:"nats"`         // default 4222
	NATSCluster int `json:"nats_cluster"` // default 6222
}

// Seams are the parts that tests of whole meshes replace. All are unset in production.
type Seams struct {
	Network Network         // the mesh port
	Gossip  GossipTransport // the gossip port
	Driver  workload.Driver
	Local   net.Listener         // in place of the socket; the agent closes it
	Accept  func(topology.Slice) // called with all accepted assignments, in order, before they are applied
	// Serve simulates a voter that lies: if it returns true, this voter answers at once with these
	// assignments.
	Serve func(host string) (topology.Slice, bool)
	Lead  func(leads bool) // called when this host gains or loses leadership
	// BootClock returns the kernel's boot id and the uptime, including suspension.
	BootClock func() (boot string, up time.Duration)
	// Interfaces gets the claimed addresses, in place of the kernel.
	Interfaces addresses.Kernel
	// HostStops reports whether the host shuts down, in place of PID 1.
	HostStops func() bool
	// AgentStops reports whether the agent is stopped and not restarted, in place of PID 1.
	AgentStops func() bool
	NoNATS     bool // no embedded server and no publisher
	// NoWatch polls files instead of watching them, and turns the disk watch off. Virtual time
	// stands still while a goroutine waits for the kernel.
	NoWatch bool
	// WatchDisk keeps the disk watch on in spite of NoWatch.
	WatchDisk bool
	// Disk is called before each look of that watch. A test blocks in it, or returns the error of a write.
	Disk  func() error
	Fstab string // in place of /etc/fstab
	// RunProgram runs a live program in place of the sandbox. It gets the content of the executable.
	RunProgram func(program, view []byte) (output []byte, err error)
	// CertificateLife is the life of the certificates that this host signs for hosts; default 90 days.
	CertificateLife time.Duration
	// ClockError is added to the wall clock that this host reports and checks certificates by.
	ClockError time.Duration
	// Fault is called before a part of the agent works on an input. A test panics in it.
	Fault func(part string, input any)
	// Sample replaces the measuring of metrics, CPU, memory and senses for live programs.
	Sample func(api.SampleRequest) api.Samples
	// Traffic counts the requests to the ingress of a host with Network or Driver, where no ingress
	// process runs. It gets the host's table.
	Traffic func(proxy.Table) []proxy.Traffic
	// Reboot and Upgrade replace systemd and the package manager in a maintenance.
	Reboot, Upgrade MaintenanceFunc
}

func (s *Seams) fstab() string { return cmp.Or(s.Fstab, "/etc/fstab") }

// DefaultPorts are the ports of a host that runs one agent.
func DefaultPorts() Ports {
	return Ports{Gossip: 7946, Mesh: 7947, NATS: 4222, NATSCluster: 6222}
}

// network returns the network of the mesh port.
func (c *Config) network() Network {
	if c.Seams.Network != nil {
		return c.Seams.Network
	}
	return mesh.TCP{}
}

// bootClock is the clock that leases are counted on.
func (c *Config) bootClock() func() (string, time.Duration) {
	if c.Seams.BootClock != nil {
		return c.Seams.BootClock
	}
	return bootclock.Read
}

var nameRE = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)

// validate fills defaults and rejects what cannot work.
func (c *Config) validate() error {
	if err := c.defaults(); err != nil {
		return err
	}
	if !nameRE.MatchString(c.Name) {
		return fmt.Errorf("name %q: want 1 to 63 of a-z, 0-9 and -, not starting with -; set name", clip.Text(c.Name))
	}
	if !nameRE.MatchString(c.MeshName) {
		return fmt.Errorf("mesh name %q: want 1 to 63 of a-z, 0-9 and -, not starting with -", clip.Text(c.MeshName))
	}
	if net.ParseIP(c.Bind) == nil {
		return fmt.Errorf("bind %q: want an IP address", c.Bind)
	}
	if net.ParseIP(c.Advertise) == nil {
		return fmt.Errorf("advertise %q: want an IP address", c.Advertise)
	}
	if c.Voter != "auto" && c.Voter != "never" {
		return fmt.Errorf("voter %q: want auto or never", c.Voter)
	}
	if lo, hi := c.PortRange[0], c.PortRange[1]; lo < 1 || hi > 65535 || lo > hi {
		return fmt.Errorf("port_range %d-%d: want two ports, the lower first", lo, hi)
	}
	switch c.Driver {
	case "auto", "process", "systemd":
	default:
		return fmt.Errorf("driver %q: want auto, process or systemd", c.Driver)
	}
	switch c.Services {
	case "auto", "kernel", "forward", "off":
	default:
		return fmt.Errorf("services %q: want auto, kernel, forward or off", c.Services)
	}
	if c.DNS != "auto" && c.DNS != "off" {
		return fmt.Errorf("dns %q: want auto or off", c.DNS)
	}
	if c.Firewall != "auto" && c.Firewall != "off" {
		return fmt.Errorf("firewall %q: want auto or off", c.Firewall)
	}
	if c.HTTP != "" {
		if err := metrics.CheckAddr(c.HTTP); err != nil {
			return err
		}
	}
	if err := cmp.Or(c.checkNATS(), new(*c).checkStream()); err != nil { // a host block may yet set the bounds
		return err
	}
	if err := reflexer.CheckRepairs(c.LocalRepairs); err != nil {
		return err
	}
	if err := reflexer.CheckUnits(c.ReflexUnits); err != nil {
		return err
	}
	if err := reflexer.CheckAddresses(c.ReflexAddresses); err != nil {
		return err
	}
	if err := topology.HostPaths(c.HostPaths).Check(); err != nil {
		return err
	}
	if err := c.Lease.Check(); err != nil {
		return err
	}
	if len(c.Seeds) > 0 && c.TokenFile == "" {
		return errors.New("seeds without token_file: a host needs a token to enrol; make one with ganglion token create")
	}
	return nil
}

func (c *Config) defaults() error {
	if c.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("read hostname: %w; set name", err)
		}
		first, _, _ := strings.Cut(host, ".")
		c.Name = strings.ToLower(first)
	}
	setDefault(&c.DataDir, "/var/lib/ganglion")
	setDefault(&c.Socket, defaultSocket)
	setDefault(&c.Bind, "0.0.0.0")
	setDefault(&c.MeshName, "main")
	setDefault(&c.Voter, "auto")
	setDefault(&c.Driver, "auto")
	setDefault(&c.Services, "auto")
	setDefault(&c.DNS, "auto")
	setDefault(&c.Firewall, "auto")
	if c.PortRange == [2]int{} {
		c.PortRange = [2]int{20000, 29999}
	}
	if c.Lease == (topology.Timers{}) {
		c.Lease = topology.DefaultTimers()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	var err error
	if c.helpers, err = findHelperProgram(); err != nil {
		return err
	}
	if len(c.Collector) == 0 {
		c.Collector = c.helpers.command(output.Command)
	}
	if c.DataDir, err = filepath.Abs(c.DataDir); err != nil {
		return fmt.Errorf("data_dir: %w", err)
	}
	if c.Advertise == "" {
		c.roams = net.ParseIP(c.Bind).IsUnspecified()
		c.Advertise, err = advertised(c.Bind, netip.Prefix{})
	}
	return err
}

// gossipSeeds returns the gossip addresses of Seeds, assuming this host's gossip port. Members
// use them too: the names still resolve when all known addresses are stale.
func (c *Config) gossipSeeds() []string {
	port := c.Ports.Gossip
	if port == 0 {
		port = DefaultPorts().Gossip
	}
	var out []string
	for _, seed := range c.Seeds {
		if host, _, err := net.SplitHostPort(withPort(seed, port)); err == nil && host != "" {
			out = append(out, net.JoinHostPort(host, strconv.Itoa(port)))
		}
	}
	return out
}

func setDefault(s *string, v string) {
	if *s == "" {
		*s = v
	}
}

// defaultSocket is the socket of a host's main agent.
const defaultSocket = "/run/ganglion/agent.sock"
