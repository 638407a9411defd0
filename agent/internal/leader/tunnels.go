package leader

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// tunnelSetupTimeout limits how long the planner waits for a host to set up its overlay network tunnel.
const tunnelSetupTimeout = 5 * time.Second

// tunnelManager makes WireGuard the link of a mesh that has none when one is first needed, and stores the hosts'
// public keys. It belongs to the leader's loop.
type tunnelManager struct {
	idle map[string]time.Time // when the leader began to wait for each host to set up its end of the tunnel
}

// step returns a command that brings the overlay network's settings in line with the host reports, or nil if none is needed.
// While a host is still setting up its tunnel, it also pauses placement by clearing obs.Settled. Otherwise a copy could land
// on a host where the setup then fails.
func (m *tunnelManager) step(state *state.State, obs *state.Observations, reports *HostReports, now time.Time) *state.SetNetwork {
	before := m.idle
	if m.idle = nil; !state.NetworkInUse() {
		return nil
	}

	m.idle = map[string]time.Time{}
	links := map[string]peerapi.LinkReport{}
	for h := range state.EachHost() {
		r, _ := reports.Of(h.Name, now).LastKnown()
		if r.HostID != h.ID || r.Services == nil {
			continue
		}
		if links[h.Name] = r.Services.Link; r.Services.Link.Idle && obs.Hosts[h.Name].Alive {
			if m.idle[h.Name] = before[h.Name]; before[h.Name].IsZero() {
				m.idle[h.Name] = now
			}
			obs.Settled = obs.Settled && now.Sub(m.idle[h.Name]) >= tunnelSetupTimeout
		}
	}
	return networkChange(state, links, obs.Settled)
}

// networkChange returns a command that stores the hosts' new tunnel public keys, or nil if nothing changes. Once all hosts
// have reported, the command also chooses WireGuard, unless the mesh has a link already. Only a user chooses VXLAN.
func networkChange(st *state.State, links map[string]peerapi.LinkReport, allReported bool) *state.SetNetwork {
	var c state.SetNetwork
	taken, hosts := map[string]bool{}, 0
	for h := range st.EachHost() {
		taken[h.LinkKey] = true
	}

	for h := range st.EachHost() {
		r := links[h.Name]
		if r.Kernel {
			hosts++
		}
		if !taken[r.Key] && state.ValidLinkKey(r.Key) { // a host with another host's key would receive that host's packets
			c.Keys, taken[r.Key] = append(c.Keys, state.HostWireGuardKey{Host: h.Name, ID: h.ID, Key: r.Key}), true
		}
	}

	if allReported && hosts > 1 && st.Network().Link == "" {
		c.First = state.LinkWireGuard
	}
	if c.First == "" && c.Keys == nil {
		return nil
	}
	return &c
}
