// Package forward stands in for the kernel's service addresses on a host whose agent cannot use
// nftables. A forwarder listens on loopback and passes each connection on to a ready copy. It is
// a process of its own, so its connections outlive the agent.
//
// The agent (Client) sends all routes as one line of JSON over a socket in its data directory,
// and the forwarder (Run) answers with one line. Both sides ignore unknown fields, because a
// forwarder may be older than its agent.
package forward

import (
	"crypto/sha256"
	"net/netip"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Command is the subcommand that runs the ganglion binary as a forwarder. The data directory follows it as the next
// argument.
const Command = "forwarder"

// listenPort is the port on which every route listens. It needs no privilege, and lies outside the default port range of
// copies, whose listeners on 0.0.0.0 would collide with it.
const listenPort = 7948

const socketName = "forwarder.sock"

// Route maps a loopback address to the backends of one port of one app.
type Route struct {
	Listen   netip.AddrPort   `json:"listen"`
	TCP      bool             `json:"tcp,omitempty"`
	UDP      bool             `json:"udp,omitempty"`
	Backends []netip.AddrPort `json:"backends"`
	// Exclusive aborts open TCP connections to copies that are not in Backends.
	Exclusive bool `json:"exclusive,omitempty"`
}

// answer is the forwarder's reply to a list of routes.
type answer struct {
	Error string `json:"error,omitempty"`
}

// Addr returns the loopback address at which the forwarder proxies one port of an app. The address is a hash of that port
// and the agent's data directory. So it is stable, and differs between agents on one machine.
func Addr(dir string, ref syntax.Reference) netip.AddrPort {
	sum := sha256.Sum256([]byte(dir + "\x00" + ref.String()))
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 2 + sum[0]%250, sum[1], 1 + sum[2]%254}), listenPort)
}
