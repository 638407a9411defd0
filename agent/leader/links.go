package leader

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// linkWait bounds how long decisions wait for hosts to set up the network of copies.
const linkWait = 5 * time.Second

// linkKeeper chooses the link of the mesh at the first need, and stores the hosts' public keys. It
// belongs to the leader's loop.
type linkKeeper struct {
	idle map[string]time.Time // since when each host has yet to set up its part
}

// step returns the change that the reports call for, or nil. It unsettles obs while a host sets up
// its part, so that no copy is placed on a host that turns out to lack the link.
func (k *linkKeeper) step(state *topology.State, obs *topology.Observations, reports *HostReports, now time.Time) *topology.SetNetwork {
	before := k.idle
	if k.idle = nil; !state.NetworkInUse() {
		return nil
	}
	k.idle = map[string]time.Time{}
	links := map[string]api.LinkReport{}
	for h := range state.EachHost() {
		r, _ := reports.Of(h.Name, now).LastKnown()
		if r.HostID != h.ID || r.Services == nil {
			continue
		}
		if links[h.Name] = r.Services.Link; r.Services.Link.Idle && obs.Hosts[h.Name].Alive {
			if k.idle[h.Name] = before[h.Name]; before[h.Name].IsZero() {
				k.idle[h.Name] = now
			}
			obs.Settled = obs.Settled && now.Sub(k.idle[h.Name]) >= linkWait
		}
	}
	return networkChange(state, links, obs.Settled)
}

// networkChange returns the keys that the state lacks and, if complete is set, the first link.
func networkChange(state *topology.State, links map[string]api.LinkReport, complete bool) *topology.SetNetwork {
	var c topology.SetNetwork
	taken, hosts, link := map[string]bool{}, 0, topology.LinkWireGuard
	for h := range state.EachHost() {
		taken[h.LinkKey] = true
	}
	for h := range state.EachHost() {
		r := links[h.Name]
		if r.Kernel {
			if hosts++; !r.WireGuard {
				link = topology.LinkVXLAN
			}
		}
		if !taken[r.Key] && topology.ValidLinkKey(r.Key) { // a host with another's key would get its packets
			c.Keys, taken[r.Key] = append(c.Keys, topology.LinkKey{Host: h.Name, ID: h.ID, Key: r.Key}), true
		}
	}
	if complete && hosts > 1 && state.Network().Link == "" {
		c.First = link
	}
	if c.First == "" && c.Keys == nil {
		return nil
	}
	return &c
}
