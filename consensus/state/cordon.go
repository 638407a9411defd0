package state

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// ShouldHonourCordons reports whether few enough hosts are cordoned or unhealthy for cordons to be honoured. The limit is 30% of
// the hosts, or one host in a small mesh, and at least one host must remain. Beyond it, the remaining hosts could not take
// over the work. The failure gate (S9) uses the same limit.
func ShouldHonourCordons(totalHosts, unavailableHosts int) bool {
	return unavailableHosts < totalHosts && unavailableHosts*10 <= max(10, totalHosts*3)
}

// SelfCordonSetting sets whether hosts may cordon themselves.
type SelfCordonSetting struct {
	Off bool `json:"off,omitempty"`
}

// ParseSelfCordon reads the value of the setting self_cordon.
func ParseSelfCordon(value string) (SelfCordonSetting, error) {
	if value != "on" && value != "off" {
		return SelfCordonSetting{}, fmt.Errorf("set self_cordon: %.40q is neither on nor off", value)
	}
	return SelfCordonSetting{Off: value == "off"}, nil
}

// String returns the setting as users write it.
func (c SelfCordonSetting) String() string {
	if c.Off {
		return "off"
	}
	return "on"
}

// SelfCordon returns the setting that says whether unhealthy hosts may cordon themselves.
func (s *State) SelfCordon() SelfCordonSetting { return SelfCordonSetting{Off: s.selfCordonOff} }

func (ed *settingsEditor) setSelfCordon(c SelfCordonSetting) *topology.Rejected {
	if before := ed.state.SelfCordon(); before != c {
		ed.tx.queueSettingChangeEvent(SettingSelfCordon, before.String(), c.String())
		ed.state.selfCordonOff, ed.tx.changed = c.Off, true
		ed.tx.markAllHostsChanged() // assignments include the setting
	}
	return nil
}

// MissedHost is a host that another one cannot connect to.
type MissedHost struct {
	Host string
	Link bool // true if the tunnel between the hosts fails; false if the host's own address does
}
