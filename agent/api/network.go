package api

import (
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The ways in which a host provides service addresses.
const (
	ServicesKernel  = "kernel"  // nftables balances connections to the service addresses
	ServicesForward = "forward" // copies reach services through a forwarding process on loopback
	ServicesOff     = "off"     // no service addresses, so the host gets no copies that depend on other apps
)

// Services is the answer of GET /v1/local/services: the service addresses as one host has them.
type Services struct {
	Host string `json:"host"`
	Mode string `json:"mode"`
	Why  string `json:"why,omitempty"` // why the host does not use nftables for service addresses
	Zone string `json:"zone"`          // DNS zone of the service names, such as main.internal
	// Names lists where the host publishes the DNS names of services: NamesHosts, NamesDNS or NamesResolved.
	Names []string `json:"names"`
	// Current is false until this run of the agent has received the names table from a leader.
	Current bool `json:"current"`

	Range    netip.Prefix `json:"range,omitzero"` // the range of the service addresses
	Services []Service    `json:"services"`       // sorted by app name
	// Foreign names a host whose ready copies this host cannot use, because that host has the other IP family.
	Foreign string `json:"foreign,omitempty"`
	// Network is the network of the copies, or nil if this host has no subnet in it. Self is this host's part of it.
	Network *CopyNetwork `json:"network,omitempty"`
	Self    Subnet       `json:"self,omitzero"`
}

// Service returns the service of an app.
func (s Services) Service(app string) (Service, bool) {
	i := slices.IndexFunc(s.Services, func(s Service) bool { return s.App == app })
	if i < 0 {
		return Service{}, false
	}
	return s.Services[i], true
}

// Service is the address of one app, or of one copy of an app with peers.
type Service struct {
	App   string        `json:"app"`
	Addr  netip.Addr    `json:"addr"`
	Ports []ServicePort `json:"ports"`

	// The fields below are set only if Services.Network is.
	Set      string      `json:"set,omitempty"`
	Networks []NetworkID `json:"networks,omitempty"`
	Internal bool        `json:"internal,omitempty"` // the app reaches only its networks and the apps that it depends on
	Unready  bool        `json:"unready,omitempty"`  // no copy is ready, so the backends are copies that run but are not ready
	Others   []Backend   `json:"others,omitempty"`   // the backends for undeclared ports; their port number is 0
}

// Port returns the port with the given name.
func (s Service) Port(name string) (ServicePort, bool) {
	i := slices.IndexFunc(s.Ports, func(p ServicePort) bool { return p.Name == name })
	if i < 0 {
		return ServicePort{}, false
	}
	return s.Ports[i], true
}

// ServicePort is a port of a service, with the copies that get its new connections.
type ServicePort struct {
	topology.ServicePort
	Backends    []Backend `json:"backends"`
	Unreachable bool      `json:"unreachable,omitempty"` // the host can connect to no backend, although their hosts are up
	Busy        []int     `json:"busy,omitempty"`        // the ports of a published range that programs of this host already use
}

// Backend is the port of one copy.
type Backend struct {
	N       int            `json:"n"`
	Host    string         `json:"host"`
	Addr    netip.AddrPort `json:"addr"`
	Version string         `json:"version,omitempty"` // the version that the copy runs; only for an app with routes
}

// NetworkID names a network that an app has joined.
type NetworkID struct {
	Name     string `json:"name"`
	Set      string `json:"set,omitempty"` // the set that the network belongs to; empty if External is true
	External bool   `json:"external,omitempty"`
}

// CopyNetwork describes the addresses of copies that have a network of their own, and the link between their hosts.
type CopyNetwork struct {
	Range      netip.Prefix      `json:"range"`
	Link       string            `json:"link,omitempty"` // wireguard or vxlan; empty until a link is first needed
	Port       int               `json:"port,omitempty"` // UDP port of the link
	MTU        int               `json:"mtu,omitempty"`  // upper bound for the MTU of each host's link
	Hosts      map[string]Subnet `json:"hosts,omitempty"`
	Generation uint64            `json:"generation,omitempty"` // counts the rotations of the WireGuard keys
}

// Subnet is one host's part of the CopyNetwork.
type Subnet struct {
	Block netip.Prefix `json:"block"`         // the addresses of the host's copies
	Addr  netip.Addr   `json:"addr,omitzero"` // address of the host's end of the link
	Key   string       `json:"key,omitempty"` // the host's public key for WireGuard, in base64
}

// The values of Services.Names: the places where a host publishes the names of services.
const (
	NamesHosts    = "hosts"    // a block in /etc/hosts
	NamesDNS      = "dns"      // the agent's DNS server
	NamesResolved = "resolved" // systemd-resolved forwards queries to the agent's DNS server
)

// The outcomes of trying a port from another host.
const (
	ReachOpen     = "open"     // the connection was accepted
	ReachRefused  = "refused"  // nothing listens at the host's address, or a firewall rejects the connection
	ReachFiltered = "filtered" // a firewall drops the connection, or reports the host as unreachable
	ReachLoopback = "loopback" // the copy listens on loopback alone
	ReachUnknown  = "unknown"  // the port was not tried
)

// PortReach says whether a port of a copy answers other hosts.
type PortReach struct {
	Outcome string `json:"outcome"`
	From    string `json:"from,omitempty"` // the host that tested the connection to the port
	Why     string `json:"why,omitempty"`  // cause and remedy, unless the port is open
}
