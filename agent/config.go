package agent

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/agent/internal/metrics"
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/seams"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// Config is the agent's configuration: the keys of agent.hcl. A zero field has the key's default.
type Config struct {
	Name      string   // host name, unique in the mesh; default: the enrolled name, else the first label of the hostname
	DataDir   string   // directory of the agent's state; default /var/lib/ganglion
	Socket    string   // local API; default /run/ganglion/agent.sock
	Bind      string   // IP address to listen on; default 0.0.0.0
	Advertise string   // IP by which others reach this host; default: first private address
	Init      bool     // create a mesh if DataDir has none
	MeshName  string   // the name of the mesh that Init creates; default main
	Seeds     []string // addresses of existing hosts to join through; a new host also needs TokenFile
	TokenFile string
	Labels    map[string]string
	Voter     string // whether this host may become a Raft voter: auto or never
	Ports     Ports
	HTTP      string   // IP:PORT for metrics and health; empty: off
	PortRange [2]int   // first and last dynamic port of copies; default 20000-29999
	NATS      []string // URLs of external NATS servers; empty to use the embedded server
	NATSCA    string   // PEM file with the CAs of an existing NATS; empty: the system's CAs
	NATSCreds string   // file with credentials for an existing NATS
	Driver    string   // auto, process or systemd
	Services  string   // how service addresses are provided: auto, kernel, forward or off
	DNS       string   // whether service addresses get DNS names: auto or off
	Firewall  string   // whether the agent opens the host's firewalls for the networks of copies: auto or off
	HostRoot  string   // the directory below which /etc/hosts is written; default /
	AllowRun  bool     // whether hooks and user-defined senses may run commands on this host
	// AwaitOperator makes a host without a mesh wait for init or join, in spite of Init and Seeds. Set it for the agent that
	// follows one whose Run has returned ErrLeft.
	AwaitOperator bool
	// AllowReboot and AllowUpgrade permit ganglion reboot and ganglion upgrade on this host.
	AllowReboot, AllowUpgrade bool
	// AllowHostBlocks allows this host to be configured centrally, by "host" blocks that are applied to the mesh. They set
	// only fields that are zero in this Config. When they change, Run returns ErrSettings. OwnKeys lists the agent.hcl keys
	// that they may never set.
	AllowHostBlocks bool
	OwnKeys         []string
	// HostBlocksOnJoin makes a host allow host blocks from the time when it creates or joins a mesh. A host that has joined
	// without this field does not change.
	HostBlocksOnJoin bool
	// HostPaths lists the host directories that copies may mount, including their subdirectories. Examples: /srv/music, or
	// /mnt/media:ro to allow only read-only mounts.
	HostPaths []string
	// ReflexUnits lists the systemd units on which self-healing rules (reflexes) may act.
	ReflexUnits []string
	// LocalRepairs lists the command lines and systemd units that self-healing rules (reflexes) may use even when there is
	// no leader.
	LocalRepairs []string
	// ReflexAddresses lists the networks in which a reflex rule may give this host a floating IP address. It maps each
	// network to the interface to use, such as 10.0.0.0/24 to eth0.
	ReflexAddresses map[string]string

	// NATSStream keeps events in a JetStream stream. The stream is on the voters, or on the external servers if the NATS
	// field lists any.
	NATSStream       bool
	NATSStreamBounds events.StreamBounds

	ArtifactCache int64 // size limit of the package cache in bytes, apart from needed packages; default 10 GiB
	ArtifactRate  int64 // bytes a second at which packages are fetched; 0: unbounded

	Version string
	Built   time.Time // when the program was built; the agent creates no mesh while the clock shows an earlier time
	Logger  *slog.Logger
	// Collector is the command line of the process that writes the output of copies to log files, for example
	// {"/usr/bin/ganglion", "collector"}. The default is this program, if it has called RunHelper. Without a collector,
	// copies write directly to their log files, so a copy could erase its own log.
	Collector []string

	seamsField
	nameIsHostname   bool           // Name was not configured
	addressMayChange bool           // Advertise was found by the agent, and may change while it runs
	natsTLS          *tls.Config    // TLS configuration that trusts the CAs in the file NATSCA
	recentLog        *debuginfo.Log // the most recent lines written to Logger
	helpers          helperProgram

	hostBlocks hostBlockState
}

// Ports are the ports of the agent. For a zero port, the agent chooses a free one once and keeps it across restarts.
type Ports struct {
	Gossip      int `json:"gossip"`       // tcp and udp; default 7946
	Mesh        int `json:"mesh"`         // default 7947
	NATS        int `json:"nats"`         // default 4222
	NATSCluster int `json:"nats_cluster"` // default 6222
}

// seamsField holds the parts that tests replace.
type seamsField = hidden.Field[seams.Seams]

func (c *Config) seams() *seams.Seams { return hidden.In(c) }

// DefaultPorts are the ports of a host that runs one agent.
func DefaultPorts() Ports {
	return Ports{Gossip: 7946, Mesh: 7947, NATS: 4222, NATSCluster: 6222}
}

// network returns the network of the mesh port.
func (c *Config) network() seams.Network {
	if c.seams().Network != nil {
		return c.seams().Network
	}
	return mesh.TCP{}
}

// bootClock returns the clock on which leases expire. The clock returns the id of the current boot and the time since that
// boot.
func (c *Config) bootClock() func() (string, time.Duration) {
	if c.seams().BootClock != nil {
		return c.seams().BootClock
	}
	return bootclock.Read
}

var nameRE = lazyregexp.New(`^[a-z0-9][a-z0-9-]{0,62}$`)

// validate fills in the defaults and rejects invalid settings.
func (c *Config) validate() error {
	if err := c.fillDefaults(); err != nil {
		return err
	}

	if err := c.checkName(); err != nil && !c.nameIsHostname { // New checks a hostname, because a member does not use it
		return err
	}
	if !nameRE().MatchString(c.MeshName) {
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
	// Check the stream limits on a clone of the Config, because the check fills in defaults. The real fields must stay zero
	// so that centrally declared host settings can still set them.
	if err := cmp.Or(c.checkNATS(), new(*c).checkEventStreamLimits()); err != nil {
		return err
	}

	if err := reflexer.CheckLocalRepairsSetting(c.LocalRepairs); err != nil {
		return err
	}
	if err := reflexer.CheckUnits(c.ReflexUnits); err != nil {
		return err
	}
	if err := reflexer.CheckAddresses(c.ReflexAddresses); err != nil {
		return err
	}
	if err := state.HostPaths(c.HostPaths).Check(); err != nil {
		return err
	}
	return c.seams().Lease.Check()
}

func (c *Config) checkName() error {
	if !nameRE().MatchString(c.Name) {
		return fmt.Errorf("name %q: want 1 to 63 of a-z, 0-9 and -, not starting with -; set name", clip.Text(c.Name))
	}
	return nil
}

func (c *Config) fillDefaults() error {
	if c.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("read hostname: %w; set name", err)
		}
		first, _, _ := strings.Cut(cmp.Or(c.seams().Hostname, host), ".")
		c.Name, c.nameIsHostname = strings.ToLower(first), true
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
	if c.seams().Lease == (state.Timers{}) {
		c.seams().Lease = state.DefaultTimers()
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
		c.addressMayChange = net.ParseIP(c.Bind).IsUnspecified()
		c.Advertise, err = address.Choose(c.Bind, netip.Prefix{})
	}
	return err
}

// gossipSeeds returns the gossip addresses of the hosts in Seeds, assuming that they use this host's gossip port. A host
// needs them even after it has joined: DNS names still resolve when all known IP addresses are stale.
func (c *Config) gossipSeeds() []string {
	port := c.Ports.Gossip
	if port == 0 {
		port = DefaultPorts().Gossip
	}
	var out []string
	for _, seed := range c.Seeds {
		if host, _, err := net.SplitHostPort(address.WithPort(seed, port)); err == nil && host != "" {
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
