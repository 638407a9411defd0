package state

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// The kinds of tunnel that carry the traffic of copies between hosts.
const (
	LinkWireGuard = "wireguard"
	LinkVXLAN     = "vxlan" // not encrypted
)

// The defaults and bounds of the network's settings.
const (
	DefaultCopyRange = "10.198.0.0/16"
	DefaultLinkPort  = 7949
	MinLinkMTU       = 576
	MaxLinkMTU       = 1420 // also the default MTU

	blockBits   = 24
	minCopyBits = 10 // shortest prefix of copy_range; it has a /24 block for each of MaxHosts hosts
)

// NetworkSettings describes the network of copies that have an address of their own. A zero field
// stands for its default, or in a command for no change.
type NetworkSettings struct {
	Range string `json:"range,omitempty"` // the copy_range setting: the network from which copies get their addresses
	Link  string `json:"link,omitempty"`  // kind of tunnel between hosts; empty until the mesh needs one
	Port  int    `json:"port,omitempty"`  // the link_port setting: the tunnel's UDP port
	MTU   int    `json:"mtu,omitempty"`   // the link_mtu setting: the upper limit for the tunnel's MTU on every host

	Private string `json:"private,omitempty"` // the private_ranges setting: more networks that count as private, or NoPrivateRanges
}

// SetNetwork changes settings of the network, or the public keys of hosts.
type SetNetwork struct {
	Settings NetworkSettings `json:"settings,omitzero"`
	// First is the tunnel type for a mesh that has none yet. It is ignored otherwise.
	First string             `json:"first,omitempty"`
	Keys  []HostWireGuardKey `json:"keys,omitempty"`
}

// HostWireGuardKey is the public WireGuard key of a host.
type HostWireGuardKey struct {
	Host string `json:"host"`
	ID   string `json:"id"`
	Key  string `json:"key"` // base64
}

// Network returns the settings of the network, with their defaults.
func (s *State) Network() NetworkSettings {
	return s.network.withFallback(NetworkSettings{Range: DefaultCopyRange, Port: DefaultLinkPort, MTU: MaxLinkMTU})
}

// NetworkInUse reports whether hosts must set up the overlay network between copies. They must if any app uses network =
// "own", even in an old version that is stored only for rollback.
func (s *State) NetworkInUse() bool {
	if s.lastAssignedSubnet == 0 {
		return false
	}
	for e := range radix.Values(s.apps) {
		if e.hasOwnNetwork() {
			return true
		}
	}
	return false
}

func (a App) hasOwnNetwork() bool {
	for _, v := range a.Versions { // order does not matter
		if v.Run.OwnNetwork() {
			return true
		}
	}
	return false
}

func (n NetworkSettings) withFallback(o NetworkSettings) NetworkSettings {
	return NetworkSettings{cmp.Or(n.Range, o.Range), cmp.Or(n.Link, o.Link), cmp.Or(n.Port, o.Port), cmp.Or(n.MTU, o.MTU), cmp.Or(n.Private, o.Private)}
}

// Prefix returns the address range of the copies, parsed as a netip.Prefix.
func (n NetworkSettings) Prefix() netip.Prefix {
	prefix, _ := netip.ParsePrefix(n.Range) // checked when it was stored
	return prefix
}

// SubnetCount returns the number of address blocks in the range. Each host needs one block.
func (n NetworkSettings) SubnetCount() int { return 1 << (blockBits - n.Prefix().Bits()) }

// Subnet returns the /24 subnet with the given number, counted from 1 as in Host.Block.
func (n NetworkSettings) Subnet(number int) netip.Prefix {
	return netip.PrefixFrom(ServiceAddr(n.Prefix(), (number-1)<<(32-blockBits)), blockBits)
}

// Check verifies the fields that are set.
func (n NetworkSettings) Check() error {
	prefix, why := parseRange(cmp.Or(n.Range, DefaultCopyRange), minCopyBits, blockBits)
	switch {
	case why == "" && n.Range != "" && n.Range != prefix.String():
		return fmt.Errorf("set copy_range to %q: write it as %s", Clip(n.Range), prefix)
	case why != "":
		return fmt.Errorf("set copy_range to %q: %s; want a network that no host uses, such as %s", Clip(n.Range), why, DefaultCopyRange)
	case n.Link != "" && n.Link != LinkWireGuard && n.Link != LinkVXLAN:
		return fmt.Errorf("set link to %q: want %s or %s", Clip(n.Link), LinkWireGuard, LinkVXLAN)
	case n.Port < 0 || n.Port > 65535:
		return fmt.Errorf("set link_port to %d: want a UDP port from 1 to 65535", n.Port)
	case n.MTU != 0 && (n.MTU < MinLinkMTU || n.MTU > MaxLinkMTU):
		return fmt.Errorf("set link_mtu to %d: want %d to %d", n.MTU, MinLinkMTU, MaxLinkMTU)
	}
	return checkPrivateRanges(n.Private)
}

// ValidLinkKey reports whether key is a WireGuard key in canonical base64.
func ValidLinkKey(key string) bool {
	b, err := base64.StdEncoding.DecodeString(key)
	return err == nil && len(b) == 32 && base64.StdEncoding.EncodeToString(b) == key
}

// networkEditor changes the network's settings, and assigns each host an address block.
type networkEditor struct {
	state *State
	tx    *txn
}

func (ed *networkEditor) set(c SetNetwork) *topology.Rejected {
	stored := c.Settings.withFallback(ed.state.network).withFallback(NetworkSettings{Link: c.First})
	if err := stored.Check(); err != nil {
		return reject(topology.RejectInvalid, "%v", err)
	}

	old := ed.state.Network()
	if next := stored.withFallback(old); next != old {
		if r := ed.checkRangeChange(old, next); r != nil {
			return r
		}
		ed.tx.queueSettingChangeEvent(SettingCopyRange, old.Range, next.Range)
		ed.tx.queueSettingChangeEvent(SettingLink, old.Link, next.Link)
		ed.tx.queueSettingChangeEvent(SettingLinkPort, strconv.Itoa(old.Port), strconv.Itoa(next.Port))
		ed.tx.queueSettingChangeEvent(SettingLinkMTU, strconv.Itoa(old.MTU), strconv.Itoa(next.MTU))
		ed.tx.queueSettingChangeEvent(SettingPrivateRanges, cmp.Or(old.Private, NoPrivateRanges), cmp.Or(next.Private, NoPrivateRanges))
		ed.state.network, ed.tx.changed = stored, true
		if next.Private != old.Private {
			ed.tx.markAllHostsChanged()
		}
	}

	for _, k := range c.Keys {
		if !ValidLinkKey(k.Key) {
			return reject(topology.RejectInvalid, "store the WireGuard key of host %s: it is not 32 bytes in base64", Clip(k.Host))
		}
		if e, ok := lookupValue(ed.state.hosts, k.Host); ok && e.ID == k.ID && e.LinkKey != k.Key {
			e.LinkKey = k.Key
			ed.state.hosts, ed.tx.changed = insert(ed.state.hosts, k.Host, &e), true
		}
	}
	return nil
}

// checkRangeChange rejects a new copy_range that overlaps service_range, or that would change the addresses of running
// copies. Extending the range at its end keeps all addresses, so that is allowed while copies run.
func (ed *networkEditor) checkRangeChange(old, next NetworkSettings) *topology.Rejected {
	from, to := old.Prefix(), next.Prefix()
	switch services := ed.state.Services().Range(); {
	case from == to:
		return nil
	case to.Overlaps(services):
		return reject(topology.RejectConflict, "set copy_range: %s overlaps service_range %s; choose another network", to, services)
	case from.Addr() == to.Addr() && to.Bits() < from.Bits():
		return nil
	}

	var users []string
	for p := range radix.Values(ed.state.copies) {
		if a, _ := ed.state.App(p.App); !p.Stopped && a.Versions[p.Version].Run.OwnNetwork() {
			users = append(users, p.App)
		}
	}
	if len(users) > 0 {
		return reject(topology.RejectConflict, "set copy_range: the copies of %s have addresses of %s; stop these apps, set the range, and start them again",
			Clip(strings.Join(slices.Compact(users), ", ")), from)
	}
	return nil
}

// assignAddressBlocks assigns an address block to each host that lacks one. Blocks are first assigned when an app with
// its own network is declared. Hosts keep their blocks after the last such app is deleted.
func (ed *networkEditor) assignAddressBlocks(before *State) *topology.Rejected {
	s := ed.state
	if s.lastAssignedSubnet == 0 && !ed.changedAppNeedsNetwork() {
		return nil
	}
	if s.lastAssignedSubnet != 0 && s.hosts.Len() == before.hosts.Len() &&
		s.network == before.network && s.serviceRange == before.serviceRange && s.era == before.era {
		return nil
	}
	if copies, services := s.Network().Prefix(), s.Services().Range(); copies.Overlaps(services) {
		return reject(topology.RejectConflict,
			"service_range %s overlaps copy_range %s, which apps with network = \"own\" need; change one of them with ganglion mesh set", services, copies)
	}

	blocks, taken := s.Network().SubnetCount(), map[int]bool{}
	s.lastAssignedSubnet = cmp.Or(s.lastAssignedSubnet, blocks)
	for e := range radix.Values(s.hosts) {
		if e.Block > 0 && e.Block <= blocks {
			taken[e.Block] = true
		}
	}

	for _, e := range listValues(s.hosts) {
		if taken[e.Block] {
			continue
		}
		// Hand out the /24 subnets round-robin, so that a removed host's subnet is reused last.
		for e.Block = 0; e.Block == 0 && len(taken) < blocks; {
			if s.lastAssignedSubnet = s.lastAssignedSubnet%blocks + 1; !taken[s.lastAssignedSubnet] {
				e.Block, taken[s.lastAssignedSubnet] = s.lastAssignedSubnet, true
			}
		}
		s.hosts = insert(s.hosts, e.Name, &e)
	}
	return nil
}

// changedAppNeedsNetwork reports whether the command has changed an app that has a network of its own.
func (ed *networkEditor) changedAppNeedsNetwork() bool {
	for name := range ed.tx.changedApps { // order does not matter
		if e, ok := ed.state.apps.Get([]byte(name)); ok && e.hasOwnNetwork() {
			return true
		}
	}
	return false
}

// checkNetwork validates a snapshot's network settings, and checks that no two hosts have the same subnet.
func (ss stateSnapshot) checkNetwork(s *State) error {
	if err := ss.Network.Check(); err != nil || ss.LastBlock < 0 {
		return errors.New("the settings of the network are invalid")
	}
	taken := map[int]bool{}
	for e := range radix.Values(s.hosts) {
		if e.Block < 0 || e.Block > s.Network().SubnetCount() || taken[e.Block] || e.LinkKey != "" && !ValidLinkKey(e.LinkKey) {
			return fmt.Errorf("host %s: its block %d or its WireGuard key is invalid", e.Name, e.Block)
		}
		taken[e.Block] = e.Block != 0
	}
	return nil
}

// SurvivingNetwork holds the network settings and the address block that a host reports during a quorum recovery.
type SurvivingNetwork struct {
	Settings NetworkSettings `json:"settings"`
	Block    netip.Prefix    `json:"block"`
}

// adoptNetwork adopts the link type and the address blocks that surviving hosts use, so that running copies keep their
// addresses. The leader stores the WireGuard keys again later.
func (m *quorumRecoveryMerger) adoptNetwork(survivors []Survivor) {
	s := m.state
	for _, h := range survivors {
		switch n := h.Network; {
		case n == nil || n.Settings.Check() != nil:
		case m.logState.lastAssignedSubnet == 0: // the recovered Raft log predates the overlay network, so trust the host's settings
			s.network = n.Settings.withFallback(s.network)
		default:
			s.network.Link = cmp.Or(s.network.Link, n.Settings.Link)
		}
	}

	// Let each surviving host keep the subnet that it reports, unless that subnet is assigned to another host.
	settings, free := s.Network(), map[netip.Prefix]int{}
	for number := 1; number <= settings.SubnetCount(); number++ {
		free[settings.Subnet(number)] = number
	}
	for e := range radix.Values(s.hosts) {
		if e.Block != 0 {
			delete(free, settings.Subnet(e.Block))
		}
	}

	for _, h := range survivors {
		if e, ok := lookupValue(s.hosts, h.Name); ok && e.ID == h.ID && e.Block == 0 && h.Network != nil && free[h.Network.Block] != 0 {
			e.Block = free[h.Network.Block]
			delete(free, h.Network.Block)
			s.hosts, s.lastAssignedSubnet = insert(s.hosts, h.Name, &e), max(s.lastAssignedSubnet, e.Block)
		}
	}
}

// SpecOf returns the declaration of an app, or the zero App. It serves intent.Intents.WithNetworks.
func (s *State) SpecOf(name string) intent.App {
	a, _ := s.App(name)
	return a.Spec
}
