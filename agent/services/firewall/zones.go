package firewall

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// This file decides the entries of firewalld.
//
// firewalld passes translated connections by itself. It still has to forward what copies send, and
// only a zone with the target ACCEPT does so. A new zone or policy needs a reload, which would
// drop the user's runtime rules. So the links join the zone "trusted", and a last rule of that
// zone closes the host's own ports again.

const trusted = "trusted"

// The kinds of entries, as in the names of firewalld's methods.
const (
	kindInterface = "Interface"
	kindRule      = "RichRule"
)

// entry is an item of a zone, in firewalld's runtime or permanent configuration.
type entry struct {
	Zone      string `json:"zone"`
	Kind      string `json:"kind"`
	Value     string `json:"value"`
	Permanent bool   `json:"permanent,omitempty"`
}

// option returns the option of firewall-cmd that adds or removes the entry.
func (e entry) option(verb string) string {
	if e.Kind == kindRule {
		return "--" + verb + "-rich-rule="
	}
	return "--" + verb + "-interface="
}

// quoted returns the arguments of firewall-cmd that add the entry, for a shell.
func (e entry) quoted() string {
	return fmt.Sprintf("--zone=%s %s'%s'", e.Zone, e.option("add"), e.Value)
}

// zones describes how firewalld sorts packets into zones.
type zones struct {
	fallback string                         // the default zone
	active   map[string]map[string][]string // the "interfaces" and "sources" of each zone
}

// holding returns the zone that an interface was put into, or "".
func (z zones) holding(link string) string {
	for name, zone := range z.active {
		if slices.Contains(zone["interfaces"], link) {
			return name
		}
	}
	return ""
}

// of returns the zone of packets that come from an address through an interface.
func (z zones) of(from netip.Addr, link string) string {
	for _, name := range slices.Sorted(maps.Keys(z.active)) {
		for _, source := range z.active[name]["sources"] {
			if p, _ := netip.ParsePrefix(source); p.Contains(from) || source == from.String() {
				return name
			}
		}
	}
	return cmp.Or(z.holding(link), z.fallback)
}

// entries returns the runtime entries that firewalld needs, in the order in which to add them.
// added lists the agent's entries; uplink returns the interface that leads to a peer. Links that
// the user has put into a zone stay as they are.
func (z zones) entries(need Need, added []entry, uplink func(netip.Addr) string) (out []entry) {
	join := entry{Zone: trusted, Kind: kindInterface, Value: links}
	if in := z.holding(links); z.fallback != trusted && (in == "" || in == trusted && slices.Contains(added, join)) {
		out = append(out, entry{Zone: trusted, Kind: kindRule, Value: fmt.Sprintf("rule priority=32767 family=ipv4 source address=%s reject", need.Range)}, join)
	}
	for _, peer := range need.Peers {
		if e := need.portEntry(z.of(peer, uplink(peer)), need.source(peer)); e.Zone != trusted && !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}

func (n Need) portEntry(zone string, from netip.Prefix) entry {
	return entry{Zone: zone, Kind: kindRule, Value: fmt.Sprintf("rule family=ipv4 source address=%s port port=%d protocol=udp accept", from, n.Port)}
}

// withPermanent returns each runtime entry, followed by the same for the permanent configuration.
func withPermanent(runtime []entry) (out []entry) {
	for _, e := range runtime {
		lasting := e
		lasting.Permanent = true
		out = append(out, e, lasting)
	}
	return out
}

// advice returns the commands for a firewalld in which the user has not given the links a zone.
// The port gets an Advice of its own, so that each fits into a note.
func (z zones) advice(need Need, added []entry, uplink func(netip.Addr) string) (out []Advice) {
	const add, reload = "firewall-cmd --permanent ", "firewall-cmd --reload"
	forLinks := z.entries(Need{Range: need.Range}, added, nil)
	if len(forLinks) == 0 {
		return nil
	}
	out = []Advice{{Firewall: "firewalld", Commands: []string{add + forLinks[0].quoted(), add + forLinks[1].quoted(), reload}}}
	if need.Port != 0 {
		port := need.portEntry(z.of(need.Peers[0], uplink(need.Peers[0])), need.allPeers())
		out = append(out, Advice{Firewall: "firewalld", Commands: []string{add + port.quoted(), reload}})
	}
	return out
}
