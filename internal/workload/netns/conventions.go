// Package netns gives a copy a network namespace of its own, with a routed veth to its host.
package netns

// Names of network interfaces on the host. The host's firewall rules, and those that the agent adds to other firewalls,
// match them by their prefix.
const (
	LinkPrefix = "gln"
	MeshLink   = LinkPrefix + "-mesh" // tunnel interface that leads to the copies on other hosts
)

// MaxMTU is the MTU of the copies' veth interfaces, and the upper limit for the MTU of the tunnel interface MeshLink.
const MaxMTU = 1420

// DNSPort is the port of the agent's DNS server at the gateway address.
const DNSPort = 7953
