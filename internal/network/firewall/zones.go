package firewall

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// This file computes the interfaces and rich rules that the agent adds to firewalld's zones.
//
// firewalld accepts DNAT connections by itself, but it forwards the copies' outgoing traffic only in a zone with the target
// ACCEPT. Creating a zone or policy needs a reload, which would drop the user's runtime rules. So the copies' interfaces
// join the existing zone "trusted", and a final reject rule there keeps copies away from the host's own ports.

const trustedZone = "trusted"

// The kinds of entries, as in the names of firewalld's methods.
const (
	kindInterface = "Interface"
	kindRule      = "RichRule"
)

// zoneEntry is an interface or a rich rule of a firewalld zone, in the runtime or the permanent configuration.
type zoneEntry struct {
	Zone      string `json:"zone"`
	Kind      string `json:"kind"`
	Value     string `json:"value"`
	Permanent bool   `json:"permanent,omitempty"`
}

// option returns the option of firewall-cmd that adds or removes the entry.
func (e zoneEntry) option(verb string) string {
	if e.Kind == kindRule {
		return "--" + verb + "-rich-rule="
	}
	return "--" + verb + "-interface="
}

// shellArgs returns the arguments of firewall-cmd that add the entry, for a shell.
func (e zoneEntry) shellArgs() string {
	return fmt.Sprintf("--zone=%s %s'%s'", e.Zone, e.option("add"), e.Value)
}

// zoneAssignments describes how firewalld sorts packets into zones.
type zoneAssignments struct {
	defaultZone string                         // the zone of packets that match no other zone's interfaces or sources
	active      map[string]map[string][]string // the "interfaces" and "sources" of each zone
}

// zoneOfInterface returns the zone that an interface was put into, or "".
func (z zoneAssignments) zoneOfInterface(link string) string {
	for name, zone := range z.active {
		if slices.Contains(zone["interfaces"], link) {
			return name
		}
	}
	return ""
}

// zoneFor returns the firewalld zone that handles packets from an address that arrive on an interface.
func (z zoneAssignments) zoneFor(from netip.Addr, link string) string {
	for _, name := range slices.Sorted(maps.Keys(z.active)) {
		for _, source := range z.active[name]["sources"] {
			if p, _ := netip.ParsePrefix(source); p.Contains(from) || source == from.String() {
				return name
			}
		}
	}
	return cmp.Or(z.zoneOfInterface(link), z.defaultZone)
}

// entries returns the runtime entries that firewalld needs, in the order in which to add them. added lists the entries that
// the agent has added; uplink returns the interface that leads to another host. If the user has put the copies' interfaces
// into a zone, they stay there.
func (z zoneAssignments) entries(need RequiredTraffic, added []zoneEntry, uplink func(netip.Addr) string) (out []zoneEntry) {
	join := zoneEntry{Zone: trustedZone, Kind: kindInterface, Value: linkPattern}
	if currentZone := z.zoneOfInterface(linkPattern); z.defaultZone != trustedZone &&
		(currentZone == "" || currentZone == trustedZone && slices.Contains(added, join)) {
		out = append(out, zoneEntry{
			Zone: trustedZone, Kind: kindRule, Value: fmt.Sprintf("rule priority=32767 family=ipv4 source address=%s reject", need.Range),
		}, join)
	}
	for _, peer := range need.Peers {
		if e := need.tunnelPortRule(z.zoneFor(peer, uplink(peer)), need.sourcePrefixFor(peer)); e.Zone != trustedZone && !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}

func (t RequiredTraffic) tunnelPortRule(zone string, from netip.Prefix) zoneEntry {
	return zoneEntry{Zone: zone, Kind: kindRule, Value: fmt.Sprintf("rule family=ipv4 source address=%s port port=%d protocol=udp accept", from, t.Port)}
}

// withPermanentEntries returns each runtime entry, followed by the same for the permanent configuration.
func withPermanentEntries(runtime []zoneEntry) (out []zoneEntry) {
	for _, e := range runtime {
		permanent := e
		permanent.Permanent = true
		out = append(out, e, permanent)
	}
	return out
}

// advice returns the firewall-cmd commands that a user can run to allow the copies' traffic. It returns none if the user has
// already put the copies' interfaces into a zone. The command for the tunnel's UDP port is returned separately, because host
// warnings are limited in length.
func (z zoneAssignments) advice(need RequiredTraffic, added []zoneEntry, uplink func(netip.Addr) string) (out []Advice) {
	const add, reload = "firewall-cmd --permanent ", "firewall-cmd --reload"
	forLinks := z.entries(RequiredTraffic{Range: need.Range}, added, nil)
	if len(forLinks) == 0 {
		return nil
	}
	out = []Advice{{Firewall: "firewalld", Commands: []string{add + forLinks[0].shellArgs(), add + forLinks[1].shellArgs(), reload}}}
	if need.Port != 0 {
		port := need.tunnelPortRule(z.zoneFor(need.Peers[0], uplink(need.Peers[0])), need.prefixCoveringPeers())
		out = append(out, Advice{Firewall: "firewalld", Commands: []string{add + port.shellArgs(), reload}})
	}
	return out
}
